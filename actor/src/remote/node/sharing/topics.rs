//! Topics that several nodes have in common.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{ShareError, SharedResource, SharingMsg, UpdatePublisher};
use crate::behavior::Context;
use crate::discovery::{SlowSubscriber, Topic};
use crate::failure::ActorResult;
use crate::refs::{ActorRef, WatcherId};
use crate::remote::association::scope::Message;
use crate::remote::node::Node;
use crate::sync::Mutex;

impl Node {
    /// Lets subscribers of a topic hear what is published at other nodes that share the topic of
    /// the same name, now and later. `slow` says what happens when another node does not keep up.
    ///
    /// The messages of one publisher reach each subscriber in order. What is published while a node
    /// is not connected does not reach it.
    ///
    /// # Errors
    ///
    /// [`ShareError`]: the system takes no more names, or is about to end.
    pub async fn share_topic<M>(
        &self,
        topic: &Topic<M>,
        slow_subscriber: SlowSubscriber,
    ) -> Result<(), ShareError>
    where
        M: Serialize + DeserializeOwned + Clone + Send + 'static,
    {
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
    /// The actor that tells others, which is not to hear what they have said.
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
