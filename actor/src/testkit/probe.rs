//! [`Probe`]: an actor that passes its messages to a test for assertions.

use std::fmt;
use std::time::Duration;

use tokio::sync::{Mutex, mpsc};
use tokio::time::timeout;

use crate::behavior::{Actor, Context};
use crate::failure::{ActorResult, Failure};
use crate::refs::ActorRef;
use crate::signal::{Signal, Terminated};
use crate::system::System;

/// The default timeout of an expectation. Under virtual time, waiting for it takes no real time.
const EXPECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The maximum number of events that a probe buffers for the test.
const CAPACITY: usize = 65_536;

type WatchFn<M> = Box<dyn FnOnce(&mut Context<ProbeActor<M>>) + Send>;

enum ProbeEvent<M> {
    Message(M),
    Terminated(Terminated),
}

/// The actor behind a [`Probe`]. It forwards messages and terminations to the test.
struct ProbeActor<M: Send + 'static> {
    events: mpsc::Sender<ProbeEvent<M>>,
    watches: Vec<WatchFn<M>>,
}

impl<M: Send + 'static> Actor for ProbeActor<M> {
    type Msg = M;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        for watch in self.watches.drain(..) {
            watch(ctx);
        }
        Ok(())
    }

    async fn handle(&mut self, message: M, _ctx: &mut Context<Self>) -> ActorResult {
        self.record(ProbeEvent::Message(message))
    }

    async fn signal(&mut self, signal: Signal, _ctx: &mut Context<Self>) -> ActorResult {
        match signal {
            Signal::Terminated(terminated) => self.record(ProbeEvent::Terminated(terminated)),
            Signal::ChildRestarted { .. }
            | Signal::ChildStopped { .. }
            | Signal::StateLost { .. } => Ok(()),
        }
    }
}

impl<M: Send + 'static> ProbeActor<M> {
    fn record(&self, event: ProbeEvent<M>) -> ActorResult {
        match self.events.try_send(event) {
            Ok(()) | Err(mpsc::error::TrySendError::Closed(_)) => Ok(()),
            Err(mpsc::error::TrySendError::Full(_)) => Err(Failure::message(
                "the probe's buffer is full: the test is not reading its messages",
            )),
        }
    }
}

/// A test actor that records the messages and termination signals it receives, so that a test can
/// assert on them.
///
/// Each `expect` method panics if its expectation is not met, and reports what arrived instead.
#[doc(alias = "TestProbe")]
pub struct Probe<M> {
    actor: ActorRef<M>,
    events: Mutex<mpsc::Receiver<ProbeEvent<M>>>,
}

impl<M: Send + 'static> Probe<M> {
    /// Spawns a probe called `name`.
    ///
    /// # Panics
    ///
    /// Panics if the probe cannot be spawned, for example because `name` is in use.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future while the probe is starting stops the probe.
    pub async fn start(system: &System, name: &str) -> Self {
        Self::spawn(system, name, Vec::new()).await
    }

    /// Spawns a probe called `name` that watches `actor`.
    ///
    /// # Panics
    ///
    /// Panics in the same cases as [`start`](Self::start).
    ///
    /// # Cancel safety
    ///
    /// Dropping the future while the probe is starting stops the probe.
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
            Err(error) => panic!("failed to spawn the probe `{name}`: {error}"),
        };

        Self {
            actor,
            events: Mutex::new(receiver),
        }
    }

    /// Returns a reference to the probe's actor.
    #[must_use]
    pub fn actor_ref(&self) -> ActorRef<M> {
        self.actor.clone()
    }

    /// Waits up to 3 s for a message and returns it.
    ///
    /// # Panics
    ///
    /// Panics if no message arrives in time, or a termination signal arrives first.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe: dropping the future consumes no message.
    pub async fn expect(&self) -> M {
        self.expect_within(EXPECT_TIMEOUT).await
    }

    /// Waits up to `duration` for a message and returns it.
    ///
    /// # Panics
    ///
    /// Panics if no message arrives in time, or a termination signal arrives first.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe: dropping the future consumes no message.
    pub async fn expect_within(&self, duration: Duration) -> M {
        match self.next_event(duration).await {
            Some(ProbeEvent::Message(message)) => message,
            Some(ProbeEvent::Terminated(other)) => panic!("expected a message, got {other:?}"),
            None => panic!("expected a message within {duration:?}, but none arrived"),
        }
    }

    /// Waits up to 3 s for a message and returns the value that `extract` produces from it.
    ///
    /// # Panics
    ///
    /// Panics if no message arrives in time, or `extract` returns `None`.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe: dropping the future consumes no message.
    pub async fn expect_match<T>(&self, extract: impl FnOnce(M) -> Option<T>) -> T {
        match extract(self.expect().await) {
            Some(value) => value,
            None => panic!("expected a matching message, but `extract` returned `None`"),
        }
    }

    /// Waits up to 3 s for a watched actor to terminate, and returns the signal.
    ///
    /// # Panics
    ///
    /// Panics if no watched actor terminates in time, or a message arrives first.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe: dropping the future consumes no signal.
    pub async fn expect_terminated(&self) -> Terminated {
        match self.next_event(EXPECT_TIMEOUT).await {
            Some(ProbeEvent::Terminated(terminated)) => terminated,
            Some(ProbeEvent::Message(_)) => panic!("expected a termination, got a message"),
            None => panic!("expected a termination within {EXPECT_TIMEOUT:?}, but none arrived"),
        }
    }

    /// Asserts that no message or termination signal arrives within `duration`.
    ///
    /// # Panics
    ///
    /// Panics if one arrives.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe: dropping the future consumes no message.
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
