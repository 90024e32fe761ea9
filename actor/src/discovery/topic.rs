//! Publish/subscribe topics, with a slow-subscriber policy per subscription.

use std::fmt;
use std::sync::{Arc, Weak};

use futures::future::join_all;
use thiserror::Error;
use tokio::task::coop::consume_budget;

use crate::behavior::{Actor, AdapterError, Context};
use crate::dead_letters::DeadLetterReason;
use crate::environment::Environment;
use crate::refs::{ActorRef, SendError, TrySendError, Watcher, WatcherId};
use crate::sync::Mutex;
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
    /// The system has reached its limit of 65,536 topics and service keys. Use one topic per
    /// category of events, not one per actor.
    #[error("cannot create the topic: the limit of 65,536 topics and service keys is reached")]
    TooManyNames,
}

struct Subscriber<M> {
    actor: ActorRef<M>,
    on_slow: SlowSubscriber,
    watch: WatcherId,
    /// The actor that owns the adapter, if the subscription was created by `subscribe_as`.
    adapter_owner: Option<WatcherId>,
}

struct Shared<M> {
    name: Box<str>,
    /// The system's shared state. The reference is weak because that state owns the topic.
    environment: Weak<Environment>,
    subscribers: Mutex<Vec<Subscriber<M>>>,
}

/// A handle to a publish/subscribe topic. See [`System::topic`].
///
/// The handle is cheap to clone. Each subscriber receives the messages of one publisher in order.
#[doc(alias = "PubSub", alias = "EventStream")]
pub struct Topic<M>(Arc<Shared<M>>);

impl<M: Clone + Send + 'static> Topic<M> {
    /// Subscribes `actor` until it terminates or unsubscribes. Subscribing again replaces its
    /// `on_slow` policy.
    ///
    /// The subscription survives restarts. For an actor with a different message type, use
    /// [`subscribe_as`](Self::subscribe_as): creating an adapter in `started` and passing it to
    /// this method would add another subscriber on every restart.
    pub fn subscribe(&self, actor: &ActorRef<M>, on_slow: SlowSubscriber) {
        self.add(actor, on_slow, None);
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
        let myself = ctx.myself();
        let owner = WatcherId::new(myself.inner().environment(), myself.id());
        self.add(&ctx.adapt(convert)?, on_slow, Some(owner));
        Ok(())
    }

    fn add(&self, actor: &ActorRef<M>, on_slow: SlowSubscriber, adapter_owner: Option<WatcherId>) {
        let environment = actor.inner().environment();
        let watch = WatcherId::new(environment, environment.next_id());
        let subscriber = Subscriber {
            actor: actor.clone(),
            on_slow,
            watch,
            adapter_owner,
        };

        // Replace atomically, so that no message is missed or delivered twice.
        let is_replaced = |entry: &Subscriber<M>| {
            let has_same_owner = adapter_owner.is_some() && entry.adapter_owner == adapter_owner;
            has_same_owner || entry.actor == *actor
        };
        let replaced = self.0.replace(is_replaced, Some(subscriber));
        self.unwatch_all(replaced);

        let shared = Arc::downgrade(&self.0);
        let on_terminated = move |_| {
            if let Some(shared) = shared.upgrade() {
                drop(shared.replace(|entry| entry.watch == watch, None));
            }
        };
        actor.inner().watch(Watcher {
            id: watch,
            callback: Box::new(on_terminated),
        });

        // A concurrent `unsubscribe` may have run before the watch was installed.
        let has_watch = |entry: &Subscriber<M>| entry.watch == watch;
        if !self.0.subscribers.lock().iter().any(has_watch) {
            actor.inner().unwatch(watch);
        }
    }

    /// Unsubscribes `actor`.
    pub fn unsubscribe(&self, actor: &ActorRef<M>) {
        let removed = self.0.replace(|entry| entry.actor == *actor, None);
        self.unwatch_all(removed);
    }

    /// Returns the number of subscribers.
    #[must_use]
    pub fn subscriber_count(&self) -> usize {
        self.0.subscribers.lock().len()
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
        self.publish_to(|_| true, message).await
    }

    /// Like `publish`, but skips the adapter of `excluded_owner`. This keeps a message from another
    /// node from being forwarded to other nodes again.
    #[cfg(feature = "remote")]
    pub(crate) async fn publish_except(
        &self,
        excluded_owner: WatcherId,
        message: M,
    ) -> PublishReport {
        let is_included = |entry: &Subscriber<M>| entry.adapter_owner != Some(excluded_owner);
        self.publish_to(is_included, message).await
    }

    #[cfg(feature = "remote")]
    pub(crate) fn name(&self) -> &str {
        &self.0.name
    }

    async fn publish_to(
        &self,
        predicate: impl Fn(&Subscriber<M>) -> bool,
        message: M,
    ) -> PublishReport {
        // Without this, a publish loop that never waits for a subscriber would never yield.
        consume_budget().await;

        let mut report = PublishReport::default();
        let mut waiting = Vec::new();
        let mut to_remove = Vec::new();
        for (actor, on_slow) in self.matching_subscribers(predicate) {
            match (actor.try_tell(message.clone()), on_slow) {
                (Ok(()), _) => report.delivered += 1,
                (Err(TrySendError::Stopped(_)), _) => to_remove.push(actor),
                (Err(TrySendError::Full(message)), SlowSubscriber::Remove) => {
                    self.record_missed(&actor, Some(message));
                    to_remove.push(actor);
                }
                (Err(TrySendError::Full(message)), SlowSubscriber::Wait) => {
                    waiting.push((actor, message));
                }
                (Err(error), _) => {
                    report.missed += 1;
                    self.record_missed(&actor, error.into_message());
                }
            }
        }

        let sends = waiting.into_iter().map(async |(actor, message)| {
            let result = actor.tell(message).await;
            (actor, result)
        });
        for (actor, result) in join_all(sends).await {
            match result {
                Ok(()) => report.delivered += 1,
                Err(SendError::Stopped(_)) => to_remove.push(actor),
                Err(error) => {
                    report.missed += 1;
                    self.record_missed(&actor, error.into_message());
                }
            }
        }

        report.removed = to_remove.len();
        for actor in &to_remove {
            self.unsubscribe(actor);
        }

        report
    }

    fn unwatch_all(&self, removed: Vec<Subscriber<M>>) {
        for entry in removed {
            entry.actor.inner().unwatch(entry.watch);
        }
    }

    fn matching_subscribers(
        &self,
        predicate: impl Fn(&Subscriber<M>) -> bool,
    ) -> Vec<(ActorRef<M>, SlowSubscriber)> {
        let subscribers = self.0.subscribers.lock();
        subscribers
            .iter()
            .filter(|entry| predicate(entry))
            .map(|entry| (entry.actor.clone(), entry.on_slow))
            .collect()
    }

    fn record_missed(&self, actor: &ActorRef<M>, message: Option<M>) {
        // Fall back to the subscriber's system if the topic's system has been dropped.
        let environment = self
            .0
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

impl<M> Shared<M> {
    /// Removes the matching subscribers and adds `replacement`. Returns the removed entries to be
    /// dropped outside the lock, because the last reference to an adapter also drops a user
    /// closure.
    fn replace(
        &self,
        predicate: impl Fn(&Subscriber<M>) -> bool,
        replacement: Option<Subscriber<M>>,
    ) -> Vec<Subscriber<M>> {
        let mut subscribers = self.subscribers.lock();
        let removed = subscribers
            .extract_if(.., |entry| predicate(entry))
            .collect();
        subscribers.extend(replacement);
        removed
    }
}

impl System {
    /// Returns the topic with this `name` and message type, creating it if necessary.
    ///
    /// Topics with the same name but different message types are independent.
    ///
    /// # Errors
    ///
    /// Returns [`TopicError::TooManyNames`] if the system already has 65,536 topics and service
    /// keys. Topics live as long as the system, so use one per category of events, not one per
    /// actor.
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
        let create = || {
            Topic(Arc::new(Shared {
                name: name.into(),
                environment: Arc::downgrade(environment),
                subscribers: Mutex::new(Vec::new()),
            }))
        };

        environment
            .services
            .get_or_insert_with(name, create)
            .ok_or(TopicError::TooManyNames)
    }
}

impl<M> Clone for Topic<M> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<M> fmt::Debug for Topic<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Topic({})", self.0.name)
    }
}
