//! [`WaitTarget`]: the record that an actor waits for a reply from another, or for its mailbox.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use super::current_actor;
use super::delivery_traits::AnyActor;
use super::error::AskError;

/// One wait of an actor, and an edge of the wait-for graph.
pub(crate) struct WaitTarget {
    pub(crate) actor: Arc<dyn AnyActor>,
    /// `None` for a tell.
    pub(super) ask: Option<Arc<dyn AwaitedAsk>>,
    /// The number of times that the waiting actor has polled the ask again.
    polls: AtomicU32,
}

impl WaitTarget {
    /// Returns the actor that has to get on for this wait to end. For a pool, that is a worker.
    pub(super) fn blocker(&self) -> Arc<dyn AnyActor> {
        let address = self.ask.as_ref().map(|ask| Arc::as_ptr(ask).addr());
        let worker = address.and_then(|address| self.actor.worker_of(address));
        worker.unwrap_or_else(|| Arc::clone(&self.actor))
    }

    pub(super) fn polls(&self) -> u32 {
        self.polls.load(Ordering::Relaxed)
    }
}

/// An ask that an actor waits for, with its reply type erased.
pub(super) trait AwaitedAsk: Send + Sync {
    /// Returns whether the reply depends on the hook that the asked actor is running: the message
    /// is queued behind that hook, or that hook is its handler and holds the `Reply`.
    fn depends_on_running_hook(&self) -> bool;

    /// Wakes the task that last polled the ask.
    fn wake_caller(&self);

    /// Fails the ask with `error` unless its handler has started, and returns whether it did.
    fn refuse(&self, error: AskError) -> bool;
}

/// A guard that marks an actor as waiting until it is dropped.
pub(super) struct WaitGuard {
    waiter: Arc<dyn AnyActor>,
    pub(super) target: Arc<WaitTarget>,
}

impl WaitGuard {
    /// Records that `waiter` waits for `actor`.
    pub(super) fn register(
        waiter: Arc<dyn AnyActor>,
        actor: Arc<dyn AnyActor>,
        ask: Option<Arc<dyn AwaitedAsk>>,
    ) -> Self {
        let polls = AtomicU32::new(0);
        let target = Arc::new(WaitTarget { actor, ask, polls });
        waiter.add_wait_target(Arc::clone(&target));

        Self { waiter, target }
    }

    /// Returns whether the waiting actor is the one that this thread is polling.
    pub(super) fn is_current(&self) -> bool {
        current_actor::is(&*self.waiter)
    }

    pub(super) fn record_poll(&self) {
        self.target.polls.fetch_add(1, Ordering::Relaxed);
    }
}

impl Drop for WaitGuard {
    fn drop(&mut self) {
        let address = Arc::as_ptr(&self.target).addr();
        self.waiter.remove_wait_target(address);
    }
}
