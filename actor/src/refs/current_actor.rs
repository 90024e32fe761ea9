//! Tracks which actor the current thread is polling.
//!
//! This detects a handler that sends to its own full mailbox, lets a stopping actor recognize its
//! own senders, and lets `inspect()` show which actor is waiting for which. The thread-locals are
//! set before each poll and restored after it.

use std::cell::Cell;
use std::sync::Arc;
use std::thread::LocalKey;

use super::delivery_traits::AnyActor;

type Slot = Cell<Option<Arc<dyn AnyActor>>>;

thread_local! {
    static CURRENT: Slot = const { Cell::new(None) };
    /// The actor that awaits the result of the task that is being polled.
    static TASK_OWNER: Slot = const { Cell::new(None) };
}

/// A guard that puts an actor into a thread-local, and swaps the previous one back in on drop.
struct Entered<'a> {
    key: &'static LocalKey<Slot>,
    actor: &'a mut Option<Arc<dyn AnyActor>>,
}

impl<'a> Entered<'a> {
    #[inline(always)]
    fn new(key: &'static LocalKey<Slot>, actor: &'a mut Option<Arc<dyn AnyActor>>) -> Self {
        let mut entered = Self { key, actor };
        entered.swap();
        entered
    }

    #[inline(always)]
    fn swap(&mut self) {
        *self.actor = self.key.replace(self.actor.take());
    }
}

impl Drop for Entered<'_> {
    #[inline(always)]
    fn drop(&mut self) {
        self.swap();
    }
}

/// Runs `poll` with `actor` as the current actor. Restores `actor` afterward, even on a panic.
#[inline(always)]
pub(crate) fn enter<T>(actor: &mut Option<Arc<dyn AnyActor>>, poll: impl FnOnce() -> T) -> T {
    let _entered = Entered::new(&CURRENT, actor);
    poll()
}

/// Runs `poll` as a task whose result `owner` awaits. Restores `owner` afterward, even on a panic.
pub(crate) fn enter_task<T>(owner: &mut Option<Arc<dyn AnyActor>>, poll: impl FnOnce() -> T) -> T {
    let _entered = Entered::new(&TASK_OWNER, owner);
    poll()
}

/// Returns the actor for which this thread is working: the current one, or else the one that awaits
/// the current task.
pub(crate) fn sender() -> Option<Arc<dyn AnyActor>> {
    let peek = |slot: &Slot| {
        let actor = slot.take();
        slot.set(actor.clone());
        actor
    };

    // The destructor of another thread-local may send a message after these have been destroyed.
    [&CURRENT, &TASK_OWNER]
        .into_iter()
        .find_map(|key| key.try_with(peek).ok()?)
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
