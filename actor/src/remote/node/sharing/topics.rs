//! Publish/subscribe topics that are shared between nodes.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{ShareError, SharedResource, SharingMsg, UpdatePublisher};
use crate::behavior::Context;
#[cfg(feature = "testkit")]
use crate::codec::reflection::{MessageType, StoredType};
use crate::discovery::{SlowSubscriber, Topic};
use crate::failure::ActorResult;
use crate::refs::{ActorRef, WatcherId};
use crate::remote::association::codec_scope::Message;
use crate::remote::node::Node;
use crate::sync::Mutex;

impl Node {
    /// Shares `topic` with every current and future peer that shares a topic of the same name, so
    /// that subscribers receive the messages published on any of these nodes.
    ///
    /// `slow_subscriber` sets what happens when a peer does not keep up. Messages from one
    /// publisher reach each subscriber in order. A node does not receive messages that are
    /// published while it is not connected.
    ///
    /// # Errors
    ///
    /// Returns [`ShareError`] if the system has reached its limit on names or is shutting down.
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

        let name = format!("greenroom/topic/{}", topic.name());
        let resource = SharedTopic {
            topic: topic.clone(),
            slow_subscriber,
            publisher_id: Mutex::default(),
        };

        self.start_sharing(name, slow_subscriber, resource).await
    }
}

struct SharedTopic<M> {
    topic: Topic<M>,
    slow_subscriber: SlowSubscriber,
    /// The ID of the subscriber that forwards this topic's messages to peers. Messages from peers
    /// skip it, so that they are not echoed back.
    publisher_id: Mutex<Option<WatcherId>>,
}

impl<M: Message + Clone> SharedResource for SharedTopic<M> {
    type Event = M;
    type Update = M;

    fn subscribe_local(&self, ctx: &mut Context<UpdatePublisher<Self>>) -> ActorResult {
        let myself = ctx.myself();
        let publisher_id = WatcherId::new(myself.inner().environment(), myself.id());
        *self.publisher_id.lock() = Some(publisher_id);
        self.topic
            .subscribe_as(ctx, self.slow_subscriber, |message| message)?;

        Ok(())
    }

    fn update_for(&self, message: M) -> Option<M> {
        Some(message)
    }

    fn send_initial_state(&self, _: &ActorRef<SharingMsg<M>>) {}

    async fn apply_update(&self, _: String, message: M) {
        let publisher_id = *self.publisher_id.lock();
        if let Some(publisher_id) = publisher_id {
            self.topic.publish_except(publisher_id, message).await;
        }
    }

    fn remove_peer(&self, _: &str) {}
}
