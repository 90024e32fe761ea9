//! Topics that several nodes have in common.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Common, Outbox, Said, ShareError};
use crate::behavior::Context;
use crate::failure::ActorResult;
use crate::groups::{SlowSubscriber, Topic};
use crate::refs::{ActorRef, WatcherId};
use crate::remote::messages::message::Message;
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
        slow: SlowSubscriber,
    ) -> Result<(), ShareError>
    where
        M: Serialize + DeserializeOwned + Clone + Send + 'static,
    {
        let name = format!("greenroom/topic/{}", topic.name());
        let common = Shared {
            topic: topic.clone(),
            slow,
            sharer: Mutex::default(),
        };
        self.begin_sharing(name, slow, common).await
    }
}

struct Shared<M> {
    topic: Topic<M>,
    slow: SlowSubscriber,
    /// The actor that tells others, which is not to hear what they have said.
    sharer: Mutex<Option<WatcherId>>,
}

impl<M: Message + Clone> Common for Shared<M> {
    type Event = M;
    type News = M;

    fn listen(&self, ctx: &mut Context<Outbox<Self>>) -> ActorResult {
        let myself = ctx.myself();
        let sharer = WatcherId::new(myself.port().environment(), myself.id());
        *self.sharer.lock() = Some(sharer);
        self.topic.subscribe_as(ctx, self.slow, |message| message)?;
        Ok(())
    }

    fn tell(&self, message: M) -> Option<M> {
        Some(message)
    }

    fn greet(&self, _: &ActorRef<Said<M>>) {}

    async fn hear(&self, _: String, message: M) {
        let sharer = *self.sharer.lock();
        if let Some(sharer) = sharer {
            self.topic.publish_beside(sharer, message).await;
        }
    }

    fn forget(&self, _: &str) {}
}
