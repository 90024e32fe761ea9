//! Which actor runs on this thread, for the time of one poll.
//!
//! It is how a handler that fills its own mailbox is told so, and how `inspect()` knows who waits
//! for whom. Set around each poll and taken back after it, so nothing outlives the poll.

use std::cell::Cell;
use std::sync::Arc;

use super::deliver::AnyActor;

thread_local! {
    static CURRENT: Cell<Option<Arc<dyn AnyActor>>> = const { Cell::new(None) };
}

/// Runs `poll` as `subject`, which is handed back afterwards, also when it panics.
pub(crate) fn enter<T>(actor: &mut Option<Arc<dyn AnyActor>>, poll: impl FnOnce() -> T) -> T {
    /// Swaps the two, once to enter and once to leave.
    struct Entered<'a>(&'a mut Option<Arc<dyn AnyActor>>);

    impl Entered<'_> {
        fn swap(&mut self) {
            CURRENT.with(|slot| *self.0 = slot.replace(self.0.take()));
        }
    }

    impl Drop for Entered<'_> {
        fn drop(&mut self) {
            self.swap();
        }
    }

    let mut entered = Entered(actor);
    entered.swap();
    poll()
}

fn with_current<T>(f: impl FnOnce(Option<&Arc<dyn AnyActor>>) -> T) -> T {
    CURRENT.with(|slot| {
        let actor = slot.take();
        let result = f(actor.as_ref());
        slot.set(actor);
        result
    })
}

/// The actor that runs here, if one does.
pub(crate) fn get() -> Option<Arc<dyn AnyActor>> {
    with_current(|actor| actor.cloned())
}

/// Whether the actor that runs here is the one behind `other`. Ids are a system's own, and actors
/// of several systems may send to each other.
pub(crate) fn is(other: &dyn AnyActor) -> bool {
    with_current(|actor| {
        actor.is_some_and(|actor| {
            actor.id() == other.owner_id() && Arc::ptr_eq(actor.environment(), other.environment())
        })
    })
}

/// Shows in `inspect()` that the actor that runs here waits, until dropped.
pub(crate) struct WaitGuard {
    waiter: Arc<dyn AnyActor>,
    /// Where the one lies for whom it waits, and whom the waiter holds meanwhile.
    target_address: usize,
}

impl WaitGuard {
    pub(crate) fn register(target: impl FnOnce() -> Arc<dyn AnyActor>) -> Option<Self> {
        let (waiter, target) = (get()?, target());
        let target_address = Arc::as_ptr(&target).addr();
        waiter.add_wait_target(target);
        Some(Self {
            waiter,
            target_address,
        })
    }
}

impl Drop for WaitGuard {
    fn drop(&mut self) {
        self.waiter.remove_wait_target(self.target_address);
    }
}
