//! A probe: an actor whose messages the test receives, with typed expectations.

use std::fmt;
use std::time::Duration;

use tokio::sync::{Mutex, mpsc};
use tokio::time::timeout;

use crate::behavior::{Actor, Context};
use crate::failure::{ActorResult, Failure};
use crate::refs::ActorRef;
use crate::signal::{Signal, Terminated};
use crate::system::System;

/// How long an expectation waits: 3 s, which is no time at all when it is virtual.
const EXPECT_TIMEOUT: Duration = Duration::from_secs(3);

/// What a probe may hold that the test has not looked at.
const CAPACITY: usize = 65_536;

type WatchFn<M> = Box<dyn FnOnce(&mut Context<ProbeActor<M>>) + Send>;

enum ProbeEvent<M> {
    Message(M),
    Terminated(Terminated),
}

/// What is sent to the probe's actor.
struct ProbeActor<M: Send + 'static> {
    events: mpsc::Sender<ProbeEvent<M>>,
    watches: Vec<WatchFn<M>>,
}

impl<M: Send + 'static> Actor for ProbeActor<M> {
    type Msg = M;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        self.watches.drain(..).for_each(|watch| watch(ctx));
        Ok(())
    }

    async fn handle(&mut self, message: M, _ctx: &mut Context<Self>) -> ActorResult {
        self.record(ProbeEvent::Message(message))
    }

    async fn signal(&mut self, signal: Signal, _ctx: &mut Context<Self>) -> ActorResult {
        match signal {
            Signal::Terminated(terminated) => self.record(ProbeEvent::Terminated(terminated)),
            Signal::ChildRestarted { .. } | Signal::ChildStopped { .. } => Ok(()),
        }
    }
}

impl<M: Send + 'static> ProbeActor<M> {
    fn record(&self, event: ProbeEvent<M>) -> ActorResult {
        match self.events.try_send(event) {
            Ok(()) | Err(mpsc::error::TrySendError::Closed(_)) => Ok(()),
            Err(mpsc::error::TrySendError::Full(_)) => {
                Err(Failure::message("the probe is full: nobody looks at it"))
            }
        }
    }
}

/// A stand-in for an actor: it has a reference that can be told and watched from, and the test
/// says what it expects to arrive.
///
/// Every `expect` panics when it is not met, and says what came instead. That is their purpose.
#[doc(alias = "TestProbe")]
pub struct Probe<M> {
    actor: ActorRef<M>,
    events: Mutex<mpsc::Receiver<ProbeEvent<M>>>,
}

impl<M: Send + 'static> Probe<M> {
    /// Starts a probe.
    ///
    /// # Panics
    ///
    /// When it can't be spawned, as when its name is taken.
    ///
    /// # Cancel safety
    ///
    /// Dropped while the probe starts, the future ends it.
    pub async fn start(system: &System, name: &str) -> Self {
        Self::spawn(system, name, Vec::new()).await
    }

    /// Starts a probe that watches an actor.
    ///
    /// # Panics
    ///
    /// As [`start`](Self::start).
    ///
    /// # Cancel safety
    ///
    /// Dropped while the probe starts, the future ends it.
    pub async fn start_watching<N>(system: &System, name: &str, actor: &ActorRef<N>) -> Self
    where
        N: Send + 'static,
    {
        let actor = actor.clone();
        let watch = Box::new(move |ctx: &mut Context<ProbeActor<M>>| ctx.watch(&actor)) as _;
        Self::spawn(system, name, vec![watch]).await
    }

    async fn spawn(system: &System, name: &str, mut watches: Vec<WatchFn<M>>) -> Self {
        let (sender, receiver) = mpsc::channel(CAPACITY);
        let factory = move || ProbeActor {
            events: sender.clone(),
            watches: std::mem::take(&mut watches),
        };
        let actor = match system.spawn(name, factory).await {
            Ok(actor) => actor,
            Err(error) => panic!("the probe `{name}` did not start: {error}"),
        };
        Self {
            actor,
            events: Mutex::new(receiver),
        }
    }

    /// A reference to the probe.
    #[must_use]
    pub fn actor_ref(&self) -> ActorRef<M> {
        self.actor.clone()
    }

    /// Expects a message within 3 s.
    ///
    /// # Panics
    ///
    /// When no message comes in time.
    ///
    /// # Cancel safety
    ///
    /// Dropped, it has taken nothing.
    pub async fn expect(&self) -> M {
        self.expect_within(EXPECT_TIMEOUT).await
    }

    /// Expects a message within the given time.
    ///
    /// # Panics
    ///
    /// When no message comes in time.
    ///
    /// # Cancel safety
    ///
    /// Dropped, it has taken nothing.
    pub async fn expect_within(&self, duration: Duration) -> M {
        match self.next_event(duration).await {
            Some(ProbeEvent::Message(message)) => message,
            Some(ProbeEvent::Terminated(other)) => panic!("expected a message, got {other:?}"),
            None => panic!("expected a message within {duration:?}, nothing came"),
        }
    }

    /// Expects a message of which `pick` makes something.
    ///
    /// # Panics
    ///
    /// When no message comes in time, or `pick` makes nothing of it.
    ///
    /// # Cancel safety
    ///
    /// Dropped, it has taken nothing.
    pub async fn expect_match<T>(&self, extract: impl FnOnce(M) -> Option<T>) -> T {
        match extract(self.expect().await) {
            Some(value) => value,
            None => panic!("a message came, but not the one expected"),
        }
    }

    /// Expects that a watched actor has ended.
    ///
    /// # Panics
    ///
    /// When no watched actor ends in time.
    ///
    /// # Cancel safety
    ///
    /// Dropped, it has taken nothing.
    pub async fn expect_terminated(&self) -> Terminated {
        match self.next_event(EXPECT_TIMEOUT).await {
            Some(ProbeEvent::Terminated(terminated)) => terminated,
            Some(ProbeEvent::Message(_)) => panic!("expected a termination, got a message"),
            None => panic!("expected a termination within {EXPECT_TIMEOUT:?}, nothing came"),
        }
    }

    /// Expects that nothing arrives for the given time.
    ///
    /// # Panics
    ///
    /// When something arrives.
    ///
    /// # Cancel safety
    ///
    /// Dropped, it has taken nothing.
    pub async fn expect_nothing(&self, duration: Duration) {
        match self.next_event(duration).await {
            None => {}
            Some(ProbeEvent::Message(_)) => {
                panic!("expected nothing for {duration:?}, got a message")
            }
            Some(ProbeEvent::Terminated(other)) => {
                panic!("expected nothing for {duration:?}, got {other:?}")
            }
        }
    }

    async fn next_event(&self, duration: Duration) -> Option<ProbeEvent<M>> {
        timeout(duration, async { self.events.lock().await.recv().await })
            .await
            .ok()
            .flatten()
    }
}

impl<M> fmt::Debug for Probe<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Probe({:?})", self.actor)
    }
}
