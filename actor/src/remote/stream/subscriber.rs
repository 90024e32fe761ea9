//! The items of a stream on the node of its consumer.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::{Stream, TryStreamExt, stream};
use tokio::task::coop::consume_budget;

use super::endpoint::Receiver;
use super::error::StreamError;
use super::protocol::{PublisherMsg, SubscriberMsg, send};
use crate::refs::ActorRef;
use crate::remote::association::codec_scope::Message;

/// Returns a stream that subscribes to `publisher` when it is first polled.
pub(super) fn subscribe<T: Message>(
    publisher: &ActorRef<PublisherMsg<T>>,
) -> impl Stream<Item = Result<T, StreamError>> + Send + use<T> {
    let environment = Arc::clone(publisher.inner().environment());
    let subscriber = Subscriber {
        publisher: publisher.reliable(),
        receiver: Receiver::new(&environment),
        next_index: 0,
    };

    stream::try_unfold(subscriber, Subscriber::next).inspect_err(move |_| {
        environment
            .totals
            .streams
            .failures
            .fetch_add(1, Ordering::Relaxed);
    })
}

struct Subscriber<T> {
    /// Dropping this reference cancels the stream.
    publisher: ActorRef<PublisherMsg<T>>,
    receiver: Receiver<SubscriberMsg<T>>,
    next_index: u64,
}

impl<T: Message> Subscriber<T> {
    async fn next(mut self) -> Result<Option<(T, Self)>, StreamError> {
        let expected = self.next_index;
        if expected == 0 {
            self.receiver.watch(&self.publisher);
            let subscribe = PublisherMsg::Subscribe(self.receiver.actor_ref());
            send(&self.publisher, ready(subscribe)).await?;
        }

        consume_budget().await;
        let (received, item) = match self.receiver.recv().await? {
            SubscriberMsg::Item(index, item) => (index, Some(item)),
            SubscriberMsg::End(count) => (count, None),
            SubscriberMsg::Failed(error) => return Err(error),
        };

        if received != expected {
            return Err(StreamError::OutOfSequence { expected, received });
        }

        self.next_index += 1;
        Ok(item.map(|item| (item, self)))
    }
}
