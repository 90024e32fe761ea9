//! [`Effects`]: what must happen outside the engine after one of its transitions.

use futures::future::AbortHandle;
use smallvec::SmallVec;

use crate::shard::held_erasure::HeldErasure;
use crate::shard::state::Waiter;
use crate::store::task_records::TaskSummary;
use crate::wire::{Refusal, Response};

/// Someone who may have work now. A number is that of a partition of the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Wakeup {
    /// Whoever waits until a shard admits requests, or until it is lost.
    Availability,
    Writer(usize),
    /// The loader, to claim shards.
    Claims(usize),
    /// The reader.
    Reads(usize),
    Timers(usize),
    /// The projectors of all projections.
    Projectors(usize),
    Expiry,
    Sender,
    TaskRunner,
    Permits,
}

/// Something that runs foreign code or wakes a task, and so must wait until the lock is released.
pub(crate) enum Action {
    /// Calls a function that waits for a write.
    Answer(Waiter, Result<(), Refusal>),
    /// Answers a request about a projection.
    Reply(Response<()>, Result<(), Refusal>),
    /// Drops such a request. If its caller still waits, it asks again.
    DropReply(Response<()>),
    /// Drops the attempt of a task.
    Interrupt(AbortHandle),
    /// Logs a task that has not succeeded, and has no handler to learn that.
    LogUnnoticed(Box<TaskSummary>),
    /// Logs a projection that keeps the events of a deleted entity from being erased.
    LogHeldErasure(HeldErasure),
}

/// The result of a transition. It allocates only if there are many actions.
#[derive(Default)]
pub(crate) struct Effects {
    /// Each is listed once.
    pub(crate) wakeups: SmallVec<Wakeup, 4>,
    pub(crate) actions: SmallVec<Action, 1>,
}

impl Effects {
    pub(crate) fn wake(&mut self, wakeup: Wakeup) {
        if !self.wakeups.contains(&wakeup) {
            self.wakeups.push(wakeup);
        }
    }

    pub(crate) fn push(&mut self, action: Action) {
        self.actions.push(action);
    }

    /// Passes `result` to each of `waiters`.
    pub(crate) fn answer(
        &mut self,
        waiters: impl IntoIterator<Item = Waiter>,
        result: &Result<(), Refusal>,
    ) {
        for waiter in waiters {
            self.push(Action::Answer(waiter, result.clone()));
        }
    }
}
