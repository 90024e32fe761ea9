//! How a [`SagaBucket`] serves a saga that this release cannot resume.
//!
//! # Design
//!
//! The saga's machine runs on the stored steps, but only to decide whether a signal or a
//! cancellation is in time. Its outputs are ignored, and the log gets just the record of the
//! request. A release that can resume the saga replays that record before it looks at any timeout.

use std::sync::Arc;

use bytes::Bytes;
use greenroom_protocols_core::saga::{
    AbortCause, Input, Saga, SagaLogRecord, SagaOutcome, SignalState,
};

use super::loads::PendingLoad;
use super::requests::{check_signal, deny_suspended};
use super::{Limit, SagaBucket};
use crate::saga::Aborted;
use crate::saga::hosted::active::Active;
use crate::saga::hosted::events::{Caller, Report};
use crate::saga::hosted::stored::Place;
use crate::saga::hosted::wire::{Action, Answer, Denial};
use crate::shard::commit::Commit;

type Record = SagaLogRecord<Bytes>;

impl SagaBucket {
    pub(super) fn serve_suspended(&mut self, saga: &mut Active, action: Action, caller: Caller) {
        saga.advance(self.moment.now.wall);

        let mut record = None;
        let mut answer = Answer::Done;
        match action {
            Action::Signal(name, value) => match accept_signal(saga, &name, value) {
                Ok(signaled) => record = signaled,
                Err(denial) => answer = denial.into(),
            },
            Action::Cancel
                if saga.machine.is_irreversible()
                    || saga.machine.outcome() == Some(SagaOutcome::Completed) =>
            {
                answer = Answer::Nothing;
            }
            Action::Cancel if saga.aborted == Some(Aborted::Cancelled) => {}
            Action::Cancel => {
                saga.handle(Input::Cancel);
                record = Some(Record::AbortRequested(AbortCause::Cancelled));
            }
            Action::ForceFinish(outcome) => record = Some(Record::Finished(outcome)),
            Action::Wake(timer) if saga.log.place != Place::Waiting(timer) => {}
            Action::Wake(_) if self.has_room_for_suspended() => self.store(saga, None),
            action => {
                let reason = saga.status(&self.catalog.executor).suspended;
                let reason = reason.unwrap_or_default();
                answer = deny_suspended(&saga.id, &reason, &action);
            }
        }

        if record.is_some() {
            saga.log.cause = caller.cause;
            self.store(saga, record);
        }
        saga.waiters.answers.push((caller, answer));
    }

    fn has_room_for_suspended(&self) -> bool {
        self.suspended < self.share_of(Limit::Existing)
    }

    /// Adds `record` to the log, and lists the saga so that the next owner resumes it at once.
    fn store(&mut self, saga: &mut Active, record: Option<Record>) {
        let was_running = saga.is_running();
        let Some(suspension) = &mut saga.suspension else {
            return;
        };

        suspension.records.extend(record.clone());
        suspension.needs_reload |= matches!(record, Some(Record::AbortRequested(_)));

        let place = if let Some(Record::Finished(outcome)) = record {
            let plan = Arc::clone(&saga.definition.plan);
            saga.machine = Saga::open(saga.age, plan, suspension.records.drain(..));
            saga.suspension = None;
            if was_running {
                self.suspended -= 1;
            }
            self.on_finished(saga, outcome);
            Place::Finished
        } else if was_running {
            saga.log.place
        } else if self.has_room_for_suspended() {
            self.report_suspended(&saga.id, &suspension.reason);
            self.running_place(saga.log.place)
        } else {
            // Without room in memory, a timer that is due has the same effect.
            Place::Waiting(self.context().position(self.moment.now.wall))
        };

        let records = Vec::from_iter(record);
        self.commit(saga, Commit::default(), records, place, None);
    }

    /// Counts and logs a saga that should run, and so stays in memory.
    pub(super) fn report_suspended(&mut self, id: &Arc<str>, reason: &str) {
        self.effects.report(Report::Suspended {
            saga: Arc::clone(id),
            reason: reason.to_owned(),
        });
        self.set_stuck(id);
        self.suspended += 1;
    }

    /// Answers the requests for `saga` once they are durable. It stays in memory if it should run.
    pub(super) fn settle_suspended(&mut self, mut saga: Box<Active>) {
        if saga.log.unwritten == 0 {
            self.send_answers(&mut saga);

            if !saga.is_running() {
                return self.free_slot(&saga);
            }
            if saga
                .suspension
                .as_ref()
                .is_some_and(|suspension| suspension.needs_reload)
            {
                self.clear_stuck(&saga.id);
                self.suspended -= 1;
                self.free_slot(&saga);
                return self.load(saga.id, PendingLoad::of_running());
            }
        }

        self.put_back(saga);
    }
}

/// Returns the record of a signal, unless that is a repeat.
fn accept_signal(saga: &mut Active, name: &str, value: Bytes) -> Result<Option<Record>, Denial> {
    let state_of = |step| saga.machine.signal(step);
    let step = check_signal(&saga.definition, name, &value, state_of)?;

    let is_new = saga.machine.signal(step) == SignalState::Open;
    saga.handle(Input::Signal(step, value.clone()));
    Ok(is_new.then_some(Record::Signaled(step, value)))
}
