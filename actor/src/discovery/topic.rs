//! Topics: one message to all who subscribed, each with its own answer to being too slow.

use std::fmt;
use std::sync::{Arc, Weak};

use futures::future::join_all;
use thiserror::Error;
use tokio::task::coop::consume_budget;

use crate::behavior::{Actor, AdapterError, Context};
use crate::dead_letters::DeadLetterReason;
use crate::environment::Environment;
use crate::id::ActorPath;
use crate::refs::{ActorRef, SendError, TrySendError, Watcher, WatcherId};
use crate::sync::Mutex;
use crate::system::System;

/// What happens when a subscriber's mailbox is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum SlowSubscriber {
    /// It misses the message, which is counted and becomes a dead letter. The default: one slow
    /// subscriber holds up nobody.
    #[default]
    Miss,
    /// The publisher waits for it, at most the send time-out of 5 s; then it misses the message.
    Wait,
    /// It is unsubscribed; the message is counted and becomes a dead letter.
    Remove,
}

/// What came of publishing one message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct PublishReport {
    /// How many subscribers have taken it. One whose mailbox drops messages may have dropped it:
    /// that is a dead letter.
    pub delivered: usize,
    /// How many missed it.
    pub missed: usize,
    /// How many were unsubscribed: too slow, or about to end.
    pub removed: usize,
}

/// A topic that can't be had.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TopicError {
    /// The system has as many names as it may; topics are for kinds of things.
    #[error("the system has 65,536 names already")]
    TooManyNames,
}

struct Subscriber<M> {
    actor: ActorRef<M>,
    on_slow: SlowSubscriber,
    watch: WatcherId,
    /// Whose messages these are converted into, where the topic does that.
    adapter_owner: Option<WatcherId>,
}

struct Shared<M> {
    name: Box<str>,
    /// It holds this, so this does not hold it.
    environment: Weak<Environment>,
    subscribers: Mutex<Vec<Subscriber<M>>>,
}

/// A topic of a system; see [`System::topic`]. Cheap to clone.
///
/// Messages of one publisher reach each subscriber in order.
#[doc(alias = "PubSub", alias = "EventStream")]
pub struct Topic<M>(Arc<Shared<M>>);

impl<M: Clone + Send + 'static> Topic<M> {
    /// Subscribes an actor, until it ends or unsubscribes. Subscribing again replaces what is to
    /// happen when it is slow.
    ///
    /// It survives restarts. For an actor of other messages there is
    /// [`subscribe_as`](Self::subscribe_as): an adapter that `started` makes and subscribes here is
    /// one more subscriber after each restart.
    pub fn subscribe(&self, actor: &ActorRef<M>, on_slow: SlowSubscriber) {
        self.add(actor, on_slow, None);
    }

    /// Subscribes the actor of this context, which gets what `convert` makes of each message. In
    /// `started` it belongs: another one for the same actor takes the place of the one before.
    ///
    /// # Errors
    ///
    /// [`AdapterError`], as of [`Context::adapt`].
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
        // At once, so that no message is missed or comes twice meanwhile.
        let is_replaced = |entry: &Subscriber<M>| {
            let has_same_owner = adapter_owner.is_some() && entry.adapter_owner == adapter_owner;
            has_same_owner || entry.actor == *actor
        };
        self.unwatch_all(self.0.replace(is_replaced, Some(subscriber)));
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
        // Whoever unsubscribed it meanwhile found no watch to take back.
        let has_watch = |entry: &Subscriber<M>| entry.watch == watch;
        if !self.0.subscribers.lock().iter().any(has_watch) {
            actor.inner().unwatch(watch);
        }
    }

    /// Unsubscribes an actor.
    pub fn unsubscribe(&self, actor: &ActorRef<M>) {
        self.unwatch_all(self.0.replace(|entry| entry.actor == *actor, None));
    }

    /// How many are subscribed.
    #[must_use]
    pub fn subscriber_count(&self) -> usize {
        self.0.subscribers.lock().len()
    }

    /// Sends a message to all subscribers: to those that have room at once, then to those that are
    /// waited for, side by side.
    ///
    /// # Cancel safety
    ///
    /// Dropped while it waits for slow subscribers, those do not get the message; the others have.
    /// Before that it may let other tasks have their turn: dropped then, nobody gets it.
    pub async fn publish(&self, message: M) -> PublishReport {
        self.publish_to(|_| true, message).await
    }

    /// As `publish`, to all but those that share this topic with other nodes, from one of which the
    /// message has come.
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
        // Where nobody has to be waited for it would never let others run.
        consume_budget().await;
        let (mut report, mut waiting, mut to_remove) =
            (PublishReport::default(), Vec::new(), Vec::new());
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
        to_remove.iter().for_each(|actor| self.unsubscribe(actor));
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
        // Counted by the subscriber's system where the topic's is gone.
        let environment = self.0.environment.upgrade();
        let environment = environment.unwrap_or_else(|| Arc::clone(actor.inner().environment()));
        let path = || -> ActorPath { actor.path() };
        environment.dead_letters.record(
            path,
            std::any::type_name::<M>(),
            DeadLetterReason::Unsubscribed,
            message,
        );
    }
}

impl<M> Shared<M> {
    /// What is taken out is dropped after the lock: it may hold the last reference to an adapter,
    /// with its closure.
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
    /// The topic of this name and message type, made if there is none. Topics of one name and other
    /// message types are other topics, and share nothing.
    ///
    /// # Errors
    ///
    /// [`TopicError::TooMany`] when the system has 65,536 names: they are for kinds of things, not
    /// for each thing, and are kept as long as the system.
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
