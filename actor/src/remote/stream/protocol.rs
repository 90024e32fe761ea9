//! The messages of a stream, as specified in `docs/wire.md`.

use serde::{Deserialize, Serialize};

use super::error::{StreamError, truncate};
use crate::mailbox::Envelope;
use crate::refs::{ActorRef, Permit};
use crate::remote::association::codec_scope::Message;
use crate::remote::messages::remote_message::RemoteMessage;

/// The only message from the consumer's node, sent on the first poll.
#[derive(Serialize, Deserialize)]
#[serde(bound = "T: Message")]
pub(super) enum PublisherMsg<T> {
    Subscribe(ActorRef<SubscriberMsg<T>>),
}

impl<T: Message> RemoteMessage for PublisherMsg<T> {
    const NAME: &'static str = "greenroom/stream-publisher@1";
    // The consumer receives an error.
    const IS_LOSS_TOLERANT: bool = true;
}

/// A message from the source's node.
#[derive(Serialize, Deserialize)]
pub(super) enum SubscriberMsg<T> {
    /// An item and its index, counted from 0.
    Item(u64, T),
    /// The end of the stream, with the number of items.
    End(u64),
    Failed(StreamError),
}

impl<T: Message> RemoteMessage for SubscriberMsg<T> {
    const NAME: &'static str = "greenroom/stream-subscriber@1";
    const IS_LOSS_TOLERANT: bool = true;
}

/// Waits without a timeout until `target` has granted credit, and only then builds and sends
/// `message`.
pub(super) async fn send<M: RemoteMessage>(
    target: &ActorRef<M>,
    message: impl Future<Output = M>,
) -> Result<(), StreamError> {
    let target = &**target.inner();
    let mut permit = Permit::new(target);
    permit.reserve().await.map_err(|_| StreamError::NodeLost)?;

    let pushed = permit.push(Envelope::new(message.await));
    pushed.map_err(|_| match target.encode_error() {
        Some(error) => StreamError::Encode(truncate(&error)),
        None => StreamError::NodeLost,
    })
}
