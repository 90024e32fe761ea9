//! What must hold between any two transitions of a [`SagaBucket`]. Simulations check it.

use std::collections::BTreeMap;
use std::sync::Arc;

use greenroom_machine::Machine;

use super::drain::is_busy;
use super::{SagaBucket, Slot};
use crate::invariant::{Violation, ensure};
use crate::saga::hosted::active::Active;
use crate::saga::hosted::stored::Place;

impl SagaBucket {
    /// Checks each saga, and the indexes and counts of all. It takes time in proportion to
    /// [`size`](Self::size).
    pub(in crate::saga::hosted) fn check_invariants(&self) -> Result<(), Violation> {
        let mut unwritten = BTreeMap::<&str, usize>::new();
        for commit in &self.unwritten {
            *unwritten.entry(&commit.id).or_default() += 1;
        }

        let mut running = 0;
        let mut suspended = 0;
        let mut timers = 0;
        let mut size = 0;
        for (id, slot) in &self.slots {
            let (is_running, is_suspended) = match slot {
                Slot::Loading(pending) => (pending.is_running, false),
                Slot::Unusable(_) => (true, true),
                Slot::Taken => return Err(Violation("a saga is put back in its slot")),
                Slot::Active(saga) => {
                    ensure(saga.id == *id, "a saga is in the slot of its ID")?;
                    ensure(
                        saga.log.unwritten == unwritten.remove(&**id).unwrap_or(0),
                        "a saga counts its commits that are not durable",
                    )?;
                    self.check_saga(saga)?;

                    size += saga.size();
                    timers += usize::from(saga.timer.is_some());
                    (saga.is_running(), saga.suspension.is_some())
                }
            };

            running += usize::from(is_running);
            suspended += usize::from(is_running && is_suspended);
            ensure(
                !(is_running && is_suspended) || self.stuck.contains(id),
                "a suspended saga that should run counts as stuck",
            )?;
        }

        ensure(
            unwritten.is_empty(),
            "a saga stays in memory until its commits are durable",
        )?;
        ensure(
            running == self.running,
            "exactly the sagas that are listed as running are counted, and all are in memory",
        )?;
        ensure(
            suspended == self.suspended,
            "the suspended sagas are counted",
        )?;
        ensure(
            timers == self.timers.len(),
            "each timer belongs to a saga in memory",
        )?;
        ensure(
            size == self.home.memory.used(),
            "exactly the sagas in memory count toward the budget",
        )?;
        ensure(
            self.drain
                .iter()
                .flatten()
                .all(|id| matches!(self.slots.get(id), Some(Slot::Active(saga)) if is_busy(saga))),
            "a drain waits only for attempts and their writes",
        )?;
        ensure(
            self.watchers.is_empty() || self.sweep_at.is_some(),
            "a caller is dropped once it has given up",
        )
    }

    /// Returns the number of sagas in memory.
    pub(in crate::saga::hosted) fn size(&self) -> usize {
        self.slots.len()
    }

    fn check_saga(&self, saga: &Active) -> Result<(), Violation> {
        ensure(saga.log.start.is_none(), "a start is committed at once")?;
        if let Place::Running(run) = saga.log.place {
            ensure(
                saga.number <= run && run < self.head.reserved,
                "the next owner does not use the number of a run again",
            )?;
        }

        if saga.suspension.is_some() {
            return ensure(
                saga.timer.is_none() && saga.attempts.running_steps().next().is_none(),
                "a suspended saga does nothing by itself",
            );
        }

        ensure(
            saga.is_running() || !saga.is_durable(),
            "a saga that has finished or only waits leaves memory once that is durable",
        )?;
        ensure(
            saga.attempts
                .running_steps()
                .all(|step| !saga.attempts.mark.contains(&step)),
            "a step that is marked as held back has no attempt",
        )?;
        ensure(
            saga.attempts.held.is_empty() || self.drain.is_some() || !saga.is_durable(),
            "an attempt is held back only by the gate or by a write",
        )?;
        ensure(
            saga.waiters.answers.is_empty() || !saga.is_durable(),
            "an answer waits only for a write",
        )?;
        ensure(
            saga.timer.is_some() == saga.machine.poll_timeout().is_some(),
            "a saga has a timer exactly if its machine has one",
        )?;
        ensure(
            saga.timer
                .is_none_or(|timer| self.timers.contains(&(timer.uptime, Arc::clone(&saga.id)))),
            "the timer of a saga is in the index",
        )
    }
}
