//! Publish/subscribe topics, with a slow-subscriber policy per subscription.

use std::fmt;
use std::marker::PhantomData;
use std::sync::{Arc, Weak};

use thiserror::Error;
use tokio::task::coop::consume_budget;

use super::fan_out::{Destination, FanOut, PublishReport, Recipient, SlowSubscriber};
#[cfg(feature = "remote")]
use super::outbox::Outbox;
use super::roster::{Identity, Roster};
use crate::behavior::{Actor, AdapterError, Context};
use crate::environment::Environment;
use crate::refs::ActorRef;
use crate::service_registry::Name;
#[cfg(feature = "remote")]
use crate::sync::Mutex;
use crate::system::System;

/// The error returned by [`System::topic`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TopicError {
    /// The system has reached its limit of 65,536 topics and service keys that are in use at once.
    /// A topic is freed when it has neither a handle nor a subscriber, unless it is shared.
    #[error("cannot create the topic: the limit of 65,536 topics and service keys is reached")]
    TooManyNames,
}

/// What the roster of a topic stores for a subscriber.
struct Subscription<M> {
    destination: Destination<M>,
    on_slow: SlowSubscriber,
    /// A topic stays in use for as long as it has a subscriber.
    _topic: Topic<M>,
}

/// The peers with which one node shares a topic. Dropping it ends the sharing.
#[cfg(feature = "remote")]
pub(crate) trait Peers<M>: Send + Sync {
    /// Returns the outbox of each peer.
    fn outboxes(&self) -> Vec<Arc<Outbox<M>>>;

    fn on_slow(&self) -> SlowSubscriber;
}

struct Shared<M> {
    name: Name,
    subscribers: Arc<Roster>,
    /// One entry for each node of this system that shares the topic.
    #[cfg(feature = "remote")]
    peers: Mutex<Vec<Arc<dyn Peers<M>>>>,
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
        let subscribers = &self.shared.subscribers;
        let subscription = Box::new(Subscription {
            destination: Destination::of(actor),
            on_slow,
            _topic: self.clone(),
        });

        subscribers.join(identity, &actor.to_any_actor(), subscription);
    }

    /// Unsubscribes `actor`.
    pub fn unsubscribe(&self, actor: &ActorRef<M>) {
        let identity = Identity::of(&**actor.inner());
        self.shared.subscribers.leave(identity);
    }

    /// Returns the number of subscribers on this node.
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
        // Without this, a publish loop that never waits for a subscriber would never yield.
        consume_budget().await;

        let fan_out = self.offer_to_subscribers(&message);
        #[cfg(feature = "remote")]
        let fan_out = self.offer_to_peers(fan_out, &message);
        self.finish(fan_out).await
    }

    async fn finish(&self, mut fan_out: FanOut<'_, M>) -> PublishReport {
        fan_out.finish().await;

        for recipient in fan_out.removed {
            match (recipient.identity, recipient.destination) {
                (Some(identity), _) => self.shared.subscribers.leave(identity),
                #[cfg(feature = "remote")]
                (None, Destination::Outbox(peer)) => peer.close(),
                (None, Destination::Mailbox(_)) => unreachable!("a peer has an outbox"),
            }
        }

        fan_out.report
    }

    fn offer_to_subscribers(&self, message: &M) -> FanOut<'_, M> {
        let select = |identity, subscription: &Subscription<M>| {
            let recipient = Recipient {
                identity: Some(identity),
                destination: subscription.destination.clone(),
            };
            (recipient, subscription.on_slow)
        };

        let mut fan_out = FanOut::new(&self.environment);
        for (subscriber, on_slow) in self.shared.subscribers.snapshot(select).iter() {
            fan_out.offer(subscriber, *on_slow, message.clone());
        }
        fan_out
    }
}

#[cfg(feature = "remote")]
impl<M: Clone + Send + 'static> Topic<M> {
    pub(crate) fn name(&self) -> &str {
        self.shared.name.as_str()
    }

    /// Also sends what is published to `peers`, which the topic keeps until it is freed.
    pub(crate) fn share(&self, peers: Arc<dyn Peers<M>>) {
        self.shared.peers.lock().push(peers);
    }

    /// Publishes a message from a peer, which has sent it to the other nodes itself.
    pub(crate) async fn publish_locally(&self, message: M) {
        consume_budget().await;
        let fan_out = self.offer_to_subscribers(&message);
        self.finish(fan_out).await;
    }

    /// Returns the address of the topic, which no other has while this handle exists.
    pub(crate) fn address(&self) -> usize {
        Arc::as_ptr(&self.shared).addr()
    }

    fn offer_to_peers<'a>(&self, mut fan_out: FanOut<'a, M>, message: &M) -> FanOut<'a, M> {
        let shared_with = self.shared.peers.lock().clone();
        for peers in shared_with {
            let outboxes = peers.outboxes().into_iter();
            for outbox in outboxes.filter(|outbox| !outbox.is_closed()) {
                let peer = Recipient {
                    identity: None,
                    destination: Destination::Outbox(outbox),
                };
                fan_out.offer(&peer, peers.on_slow(), message.clone());
            }
        }

        fan_out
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
            #[cfg(feature = "remote")]
            peers: Mutex::default(),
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
