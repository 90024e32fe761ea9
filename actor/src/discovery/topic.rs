//! Publish/subscribe topics, with a slow-subscriber policy per subscription.

use std::fmt;
use std::marker::PhantomData;
use std::sync::{Arc, Weak};

use futures::future::join_all;
use thiserror::Error;
use tokio::task::coop::consume_budget;

use super::roster::{Identity, Roster};
use crate::behavior::{Actor, AdapterError, Context};
use crate::dead_letters::DeadLetterReason;
use crate::environment::Environment;
#[cfg(feature = "remote")]
use crate::refs::WatcherId;
use crate::refs::{ActorRef, SendError, TrySendError};
use crate::service_registry::Name;
use crate::system::System;

/// The policy that applies when a subscriber's mailbox is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum SlowSubscriber {
    /// The subscriber misses the message, which is counted and becomes a dead letter. This is the
    /// default, so that a slow subscriber does not delay the publisher.
    #[default]
    Miss,
    /// The publisher waits for capacity, up to the default timeout. After that the subscriber
    /// misses the message.
    Wait,
    /// The subscriber is unsubscribed. The message is counted and becomes a dead letter.
    Remove,
}

/// The result of publishing one message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct PublishReport {
    /// The number of subscribers that accepted the message. A mailbox whose overflow policy drops
    /// messages may still have turned it into a dead letter.
    pub delivered: usize,
    /// The number of subscribers that missed the message.
    pub missed: usize,
    /// The number of subscribers that were unsubscribed because they were too slow or are stopping.
    pub removed: usize,
}

/// The error returned by [`System::topic`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TopicError {
    /// The system has reached its limit of 65,536 topics and service keys that are in use at once.
    /// A topic is freed when it has neither a handle nor a subscriber.
    #[error("cannot create the topic: the limit of 65,536 topics and service keys is reached")]
    TooManyNames,
}

/// What the roster of a topic stores for a subscriber.
struct Subscription<M> {
    actor: ActorRef<M>,
    on_slow: SlowSubscriber,
    /// A topic stays in use for as long as it has a subscriber.
    _topic: Topic<M>,
}

/// A subscriber that a message is being published to.
struct Recipient<M> {
    identity: Identity,
    actor: ActorRef<M>,
    on_slow: SlowSubscriber,
}

struct Shared<M> {
    name: Name,
    subscribers: Arc<Roster>,
    _message: PhantomData<ActorRef<M>>,
}

/// A handle to a publish/subscribe topic. See [`System::topic`].
///
/// The handle is cheap to clone. Each subscriber receives the messages of one publisher in order.
#[doc(alias = "PubSub", alias = "EventStream")]
pub struct Topic<M> {
    shared: Arc<Shared<M>>,
    /// The system's shared state. The reference is weak because that state may own this handle.
    environment: Weak<Environment>,
}

impl<M: Clone + Send + 'static> Topic<M> {
    /// Subscribes `actor` until it terminates or unsubscribes. Subscribing again replaces its
    /// `on_slow` policy.
    ///
    /// The subscription survives restarts. The [adapters](Context::adapt) that a `started` hook
    /// subscribes replace those that the previous instance's hook has subscribed to topics of this
    /// message type, so a restart neither misses nor repeats a message.
    pub fn subscribe(&self, actor: &ActorRef<M>, on_slow: SlowSubscriber) {
        self.add(Identity::of(&**actor.inner()), actor, on_slow);
    }

    /// Subscribes the actor of `ctx`, converting each message with `convert`.
    ///
    /// Call this in `started`. A later call for the same actor replaces the earlier subscription.
    ///
    /// # Errors
    ///
    /// Returns an [`AdapterError`] if [`Context::adapt`] fails.
    pub fn subscribe_as<A: Actor>(
        &self,
        ctx: &mut Context<A>,
        on_slow: SlowSubscriber,
        convert: impl Fn(M) -> A::Msg + Send + Sync + 'static,
    ) -> Result<(), AdapterError> {
        let adapter = ctx.adapt(convert)?;
        self.add(Identity::of_owner(&**adapter.inner()), &adapter, on_slow);
        Ok(())
    }

    fn add(&self, identity: Identity, actor: &ActorRef<M>, on_slow: SlowSubscriber) {
        let subscription = Box::new(Subscription {
            actor: actor.clone(),
            on_slow,
            _topic: self.clone(),
        });

        let subscribers = &self.shared.subscribers;
        subscribers.join(identity, &actor.to_any_actor(), subscription);
    }

    /// Unsubscribes `actor`.
    pub fn unsubscribe(&self, actor: &ActorRef<M>) {
        let identity = Identity::of(&**actor.inner());
        self.shared.subscribers.leave(identity);
    }

    /// Returns the number of subscribers.
    #[must_use]
    pub fn subscriber_count(&self) -> usize {
        self.shared.subscribers.len()
    }

    /// Sends a clone of `message` to every subscriber.
    ///
    /// Subscribers with mailbox capacity receive it immediately. The call then waits concurrently
    /// for the full mailboxes whose policy is [`SlowSubscriber::Wait`].
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped while it waits for slow subscribers, only those subscribers miss
    /// the message. The future may also yield before it sends anything. If it is dropped then, no
    /// subscriber receives the message.
    pub async fn publish(&self, message: M) -> PublishReport {
        self.publish_to_others(None, message).await
    }

    /// Like `publish`, but skips the adapter of `excluded_owner`. This keeps a message from another
    /// node from being forwarded to other nodes again.
    #[cfg(feature = "remote")]
    pub(crate) async fn publish_except(
        &self,
        excluded_owner: WatcherId,
        message: M,
    ) -> PublishReport {
        let excluded = Identity::AdapterOf(excluded_owner);
        self.publish_to_others(Some(excluded), message).await
    }

    #[cfg(feature = "remote")]
    pub(crate) fn name(&self) -> &str {
        self.shared.name.as_str()
    }

    async fn publish_to_others(&self, excluded: Option<Identity>, message: M) -> PublishReport {
        // Without this, a publish loop that never waits for a subscriber would never yield.
        consume_budget().await;

        let mut report = PublishReport::default();
        let mut waiting = Vec::new();
        let mut to_remove = Vec::new();
        for recipient in self.recipients() {
            if Some(recipient.identity) == excluded {
                continue;
            }

            match (recipient.actor.try_tell(message.clone()), recipient.on_slow) {
                (Ok(()), _) => report.delivered += 1,
                (Err(TrySendError::Stopped(_)), _) => to_remove.push(recipient.identity),
                (Err(TrySendError::Full(message)), SlowSubscriber::Remove) => {
                    self.record_missed(&recipient.actor, Some(message));
                    to_remove.push(recipient.identity);
                }
                (Err(TrySendError::Full(message)), SlowSubscriber::Wait) => {
                    waiting.push((recipient, message));
                }
                (Err(error), _) => {
                    report.missed += 1;
                    self.record_missed(&recipient.actor, error.into_message());
                }
            }
        }

        let sends = waiting.into_iter().map(async |(recipient, message)| {
            let result = recipient.actor.tell(message).await;
            (recipient, result)
        });
        for (recipient, result) in join_all(sends).await {
            match result {
                Ok(()) => report.delivered += 1,
                Err(SendError::Stopped(_)) => to_remove.push(recipient.identity),
                Err(error) => {
                    report.missed += 1;
                    self.record_missed(&recipient.actor, error.into_message());
                }
            }
        }

        report.removed = to_remove.len();
        for identity in to_remove {
            self.shared.subscribers.leave(identity);
        }

        report
    }

    fn recipients(&self) -> Vec<Recipient<M>> {
        let to_recipient = |identity, subscription: &Subscription<M>| Recipient {
            identity,
            actor: subscription.actor.clone(),
            on_slow: subscription.on_slow,
        };
        self.shared.subscribers.collect(to_recipient)
    }

    fn record_missed(&self, actor: &ActorRef<M>, message: Option<M>) {
        // Fall back to the subscriber's system if the topic's system has been dropped.
        let environment = self
            .environment
            .upgrade()
            .unwrap_or_else(|| Arc::clone(actor.inner().environment()));

        environment.dead_letters.record(
            || actor.path(),
            std::any::type_name::<M>(),
            DeadLetterReason::SubscriberFull,
            message,
        );
    }
}

impl System {
    /// Returns the topic with this `name` and message type, creating it if necessary.
    ///
    /// Topics with the same name but different message types are independent. A topic is freed when
    /// it has neither a handle nor a subscriber.
    ///
    /// # Errors
    ///
    /// Returns [`TopicError::TooManyNames`] if the system already has 65,536 topics and service
    /// keys in use.
    ///
    /// # Examples
    ///
    /// ```
    /// # use greenroom::{SlowSubscriber, prelude::*};
    /// # struct Screen;
    /// # impl Actor for Screen { type Msg = u32;
    /// #   async fn handle(&mut self, _: u32, _: &mut Context<Self>) -> ActorResult { Ok(()) } }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let system = System::new("demo");
    /// let screen: ActorRef<u32> = system.spawn("screen", || Screen).await?;
    /// let prices = system.topic::<u32>("prices")?;
    /// prices.subscribe(&screen, SlowSubscriber::Miss);
    /// assert_eq!(prices.publish(7).await.delivered, 1);
    /// # Ok(()) }
    /// ```
    pub fn topic<M: Clone + Send + 'static>(&self, name: &str) -> Result<Topic<M>, TopicError> {
        let environment = self.environment();
        let create = |name| Shared {
            name,
            subscribers: Roster::new(),
            _message: PhantomData,
        };

        let shared = environment.services.open(name, create);
        Ok(Topic {
            shared: shared.ok_or(TopicError::TooManyNames)?,
            environment: Arc::downgrade(environment),
        })
    }
}

impl<M> Clone for Topic<M> {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            environment: Weak::clone(&self.environment),
        }
    }
}

impl<M> fmt::Debug for Topic<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Topic({})", self.shared.name.as_str())
    }
}
