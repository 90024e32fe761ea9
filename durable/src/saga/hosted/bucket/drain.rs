//! How a [`SagaBucket`] holds back new attempts before it moves, and lets the running ones finish.
//!
//! # Design
//!
//! The next owner must assume that each started step has had an attempt, after which a plain
//! refusal no longer ends it. So a saga that holds a first attempt back stores a *mark* that says
//! so, and deletes it durably before it makes any attempt.
//!
//! A step on an entity is neither held back nor waited for. Its entity recognizes a repeat, and it
//! may be far behind in a backlog.

use std::collections::BTreeSet;
use std::mem::take;
use std::sync::Arc;

use greenroom_protocols_core::saga::StepState;

use super::{SagaBucket, Slot};
use crate::saga::hosted::active::Active;
use crate::saga::hosted::events::{Gate, Handler};
use crate::shard::commit::Commit;
use crate::store::records::encode;

impl SagaBucket {
    pub(super) fn on_gate(&mut self, gate: Gate) {
        match gate {
            Gate::Held if self.drain.is_none() => self.drain = Some(self.find_active(is_busy)),
            Gate::Held => {}
            Gate::Open => {
                self.drain = None;
                for id in self.find_active(|saga| !saga.attempts.held.is_empty()) {
                    let saga = self.take_active(&id).expect("a saga changes no other");
                    self.drive(saga);
                }
            }
        }
    }

    fn find_active(&self, is_wanted: impl Fn(&Active) -> bool) -> BTreeSet<Arc<str>> {
        self.slots
            .iter()
            .filter(|(_, slot)| matches!(slot, Slot::Active(saga) if is_wanted(saga)))
            .map(|(id, _)| Arc::clone(id))
            .collect()
    }

    /// Begins an attempt of `step`, or holds it back in place of any earlier one.
    pub(super) fn attempt(&mut self, saga: &mut Active, step: usize, handler: Handler) {
        let attempts = &mut saga.attempts;
        let is_free = self.drain.is_none() && attempts.held.is_empty() && attempts.mark.is_empty();
        if is_free || saga.definition.steps[step].is_on_entity() {
            self.begin_attempt(saga, step, handler);
        } else {
            attempts.held.insert(step, handler);
        }
    }

    /// Takes the next step toward storing or beginning the attempts that `saga` holds back.
    pub(super) fn advance_held(&mut self, saga: &mut Active) {
        if saga.attempts.held.is_empty() || !saga.is_running() {
            return;
        }

        let mark = match self.drain {
            Some(_) => saga.attempts.unattempted(),
            None => BTreeSet::new(),
        };
        if mark != saga.attempts.mark {
            self.store_mark(saga, mark);
        } else if self.drain.is_none() && saga.log.unwritten == 0 {
            for (step, handler) in take(&mut saga.attempts.held) {
                // A deadline or an operator may have given the step up.
                if is_wanted(saga, step, handler) {
                    self.begin_attempt(saga, step, handler);
                }
            }
        }
    }

    fn store_mark(&mut self, saga: &mut Active, mark: BTreeSet<usize>) {
        let key = self.home.keys.mark(&saga.id);
        let mut commit = Commit::default();
        if mark.is_empty() {
            commit.delete(key);
        } else {
            commit.put(key, encode(&mark));
        }

        saga.attempts.mark = mark;
        self.submit(saga, commit, None, None);
    }

    /// Notes that `saga` has changed, which may end its part in a drain.
    pub(super) fn update_drain(&mut self, saga: &Active) {
        if let Some(busy) = &mut self.drain
            && !is_busy(saga)
        {
            busy.remove(&saga.id);
        }
    }
}

/// Returns whether a move of its bucket could repeat an attempt of `saga`.
pub(super) fn is_busy(saga: &Active) -> bool {
    let is_plain = |step: usize| !saga.definition.steps[step].is_on_entity();
    let is_unstored = saga.log.unwritten > 0 || saga.suspension.is_none() && !saga.is_durable();
    is_unstored || saga.attempts.running_steps().any(is_plain)
}

fn is_wanted(saga: &Active, step: usize, handler: Handler) -> bool {
    matches!(
        (&saga.machine.steps()[step], handler),
        (StepState::Executing(_), Handler::Execute)
            | (StepState::Resolving(_), Handler::Resolve)
            | (StepState::Compensating(_), Handler::Compensate)
    )
}
