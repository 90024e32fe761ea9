//! Publish/subscribe topics that are shared between nodes.

use std::future::pending;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::ShareError;
use super::protocol::Published;
use super::share::{Ending, Exchange, Share};
use super::table::{Started, Starting};
use crate::behavior::{Actor, Context};
#[cfg(feature = "testkit")]
use crate::codec::reflection::{MessageType, StoredType};
use crate::dead_letters::DeadLetterReason;
use crate::discovery::outbox::Outbox;
use crate::discovery::topic::Peers;
use crate::discovery::{SlowSubscriber, Topic};
use crate::failure::ActorResult;
use crate::id::ActorPath;
use crate::refs::ActorRef;
use crate::remote::association::codec_scope::Message;
use crate::remote::node::Node;

impl Node {
    /// Shares `topic` with every current and future peer that shares a topic of the same name, so
    /// that subscribers receive the messages published on any of these nodes.
    ///
    /// Once this has returned, what is published reaches the connected nodes in both directions. It
    /// waits for a silent peer for up to the default timeout. Messages from one publisher reach
    /// each subscriber in order. A node does not receive what is published while it is lost.
    ///
    /// Each peer has a queue of 1,024 messages, and `slow_subscriber` applies when that is full. A
    /// peer that is [removed](SlowSubscriber::Remove) gets nothing more until it is lost and
    /// returns. Sharing the topic again changes nothing.
    ///
    /// A shared topic lasts until the system shuts down. For names that come and go, use
    /// [groups](Self::share_groups).
    ///
    /// # Errors
    ///
    /// Returns [`ShareError`] if the system is shutting down, or if the node shares a topic of this
    /// name with another message type.
    ///
    /// # Cancel safety
    ///
    /// If canceled while it waits for the peers, the topic is still shared.
    pub async fn share_topic<M>(
        &self,
        topic: &Topic<M>,
        slow_subscriber: SlowSubscriber,
    ) -> Result<(), ShareError>
    where
        M: Serialize + DeserializeOwned + Clone + Send + 'static,
    {
        #[cfg(feature = "testkit")]
        if !topic.name().starts_with("greenroom/") {
            let name = format!("topic {}", topic.name());
            self.note_message_type(MessageType::new(&name, StoredType::of::<M>()));
        }

        let started = self.start_topic(topic, slow_subscriber)?;
        started.wait().await;
        Ok(())
    }

    fn start_topic<M: Message + Clone>(
        &self,
        topic: &Topic<M>,
        on_slow: SlowSubscriber,
    ) -> Result<Started, ShareError> {
        let name = format!("greenroom/topic/{}", topic.name());
        let subject = topic.address();
        if let Some(started) = self.shared.shares.find(&name, subject)? {
            return Ok(started);
        }

        let system = &self.shared.system;
        let environment = Arc::clone(system.environment());
        let inbox_name = format!("sharing-{}", environment.next_id().as_u64());
        let kept = topic.clone();
        let make_inbox = move || Inbox(kept.clone());
        let inbox = system.spawn(inbox_name, make_inbox).start()?;

        let receiver = inbox.clone();
        let topic_name = topic.name().to_owned();
        let new_exchange = move |peer: &str| TopicExchange {
            inbox: receiver.clone(),
            outbox: Outbox::unopened(&environment, ActorPath::root(peer).child(&topic_name)),
        };

        let share = Share::new(self, name, inbox.to_any_actor(), new_exchange);
        let shared_topic = Arc::new(SharedTopic {
            share: Arc::clone(&share),
            inbox,
            on_slow,
        });
        share.start(self, subject, &|| {
            topic.share(Arc::clone(&shared_topic) as _)
        })
    }
}

/// What a topic holds for as long as it is shared.
struct SharedTopic<M: Message> {
    share: Arc<Share<TopicExchange<M>>>,
    inbox: ActorRef<Published<M>>,
    on_slow: SlowSubscriber,
}

impl<M: Message> Peers<M> for SharedTopic<M> {
    fn outboxes(&self) -> Vec<Arc<Outbox<M>>> {
        self.share.collect(|exchange| Arc::clone(&exchange.outbox))
    }

    fn on_slow(&self) -> SlowSubscriber {
        self.on_slow
    }
}

impl<M: Message> Drop for SharedTopic<M> {
    fn drop(&mut self) {
        self.inbox.stop();
    }
}

struct TopicExchange<M> {
    inbox: ActorRef<Published<M>>,
    outbox: Arc<Outbox<M>>,
}

impl<M: Message> Exchange for TopicExchange<M> {
    type Update = Published<M>;

    fn receiver(&self) -> &ActorRef<Published<M>> {
        &self.inbox
    }

    async fn run(&self, peer: &ActorRef<Published<M>>, starting: Option<Starting>) {
        self.outbox.open(&peer.adapt(Published));
        drop(starting);
        pending().await
    }

    fn end(&self, ending: Ending) {
        match ending {
            Ending::Declined => self.outbox.abandon(None),
            Ending::Withdrawn => self.outbox.abandon(Some(&DeadLetterReason::Stopped)),
            Ending::Unanswered => self.outbox.abandon(Some(&DeadLetterReason::Unreachable)),
            Ending::Finished => self.outbox.close(),
        }
    }
}

/// The actor that publishes the messages of all peers to the subscribers on this node.
///
/// It keeps the topic in use, so that a program that opens it again by name gets the shared one.
struct Inbox<M>(Topic<M>);

impl<M: Message + Clone> Actor for Inbox<M> {
    type Msg = Published<M>;

    async fn handle(&mut self, published: Published<M>, _: &mut Context<Self>) -> ActorResult {
        self.0.publish_locally(published.0).await;
        Ok(())
    }

    fn is_traced(_: &Self::Msg) -> bool {
        false
    }
}
