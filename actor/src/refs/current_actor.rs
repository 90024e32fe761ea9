//! Tracks which actor the current thread is polling.
//!
//! This detects a handler that sends to its own full mailbox, and lets `inspect()` show which actor
//! is waiting for which. The thread-local is set before each poll and restored after it.

use std::cell::Cell;
use std::sync::Arc;

use super::delivery_traits::AnyActor;

thread_local! {
    static CURRENT: Cell<Option<Arc<dyn AnyActor>>> = const { Cell::new(None) };
}

/// Runs `poll` with `actor` as the current actor. Restores `actor` afterward, even on a panic.
pub(crate) fn enter<T>(actor: &mut Option<Arc<dyn AnyActor>>, poll: impl FnOnce() -> T) -> T {
    /// A guard that makes an actor the thread's current actor (`CURRENT`), and swaps the previous
    /// one back in on drop.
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

/// Returns the actor whose task this thread is polling, if any.
pub(crate) fn get() -> Option<Arc<dyn AnyActor>> {
    with_current(|actor| actor.cloned())
}

/// Returns whether `other` refers to the current actor. Also compares the systems, because ids are
/// unique only within a system and actors can send across systems.
pub(crate) fn is(other: &dyn AnyActor) -> bool {
    with_current(|actor| {
        actor.is_some_and(|actor| {
            actor.id() == other.owner_id() && Arc::ptr_eq(actor.environment(), other.environment())
        })
    })
}
