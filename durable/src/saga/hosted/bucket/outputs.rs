//! How a [`SagaBucket`] carries out the outputs of a saga, and decides whether it stays in memory.

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use greenroom_machine::Machine;
use greenroom_protocols_core::saga::{Output, SagaOutcome, StepState};

use super::commits::is_misplaced;
use super::{Limit, MAX_SLEEP, SagaBucket};
use crate::saga::hosted::active::{Active, Timer};
use crate::saga::hosted::events::{Effect, Handler, Report};
use crate::saga::hosted::stored::Place;
use crate::saga::hosted::wire::Answer;
use crate::shard::commit::Commit;

impl SagaBucket {
    /// Carries out the outputs of `saga`. Keeps it in memory, unless it has finished or only waits.
    pub(super) fn drive(&mut self, mut saga: Box<Active>) {
        if saga.suspension.is_some() {
            self.settle_suspended(saga);
            return;
        }

        if let Some(failures) = saga.attempts.take_failures() {
            let mut commit = Commit::default();
            commit.put(self.home.keys.failures(&saga.id), failures);
            self.effects.push(Effect::Store(commit));
        }

        saga.advance(self.moment.now.wall);
        self.report_doubt(&saga);

        while let Some(output) = saga.machine.poll_output() {
            match output {
                Output::Persist(write, records) => self.persist(&mut saga, Some(write), records),
                Output::Execute(step) => self.attempt(&mut saga, step, Handler::Execute),
                Output::ResolveOrReject(step) => self.attempt(&mut saga, step, Handler::Resolve),
                Output::Compensate(step) => self.attempt(&mut saga, step, Handler::Compensate),
                Output::CompensationStuck(step) => self.on_compensation_stuck(&saga, step),
                Output::Finished(outcome) => self.on_finished(&saga, outcome),
            }
        }

        // Without any record, after the first part of a large write.
        if saga.machine.is_durable() && is_misplaced(&saga) {
            self.persist(&mut saga, None, Vec::new());
        }

        self.advance_held(&mut saga);
        if saga.is_durable() {
            self.send_answers(&mut saga);
        }

        if saga.is_running() || !saga.is_durable() {
            let timeout = saga.machine.poll_timeout();
            self.set_timer(&mut saga, timeout);
            self.put_back(saga);
        } else {
            self.unload(&mut saga);
        }
    }

    pub(super) fn send_answers(&mut self, saga: &mut Active) {
        debug_assert_eq!(
            saga.log.unwritten, 0,
            "an answer reveals only what is durable"
        );
        for (caller, answer) in saga.waiters.answers.drain(..) {
            self.effects.answer(caller, answer);
        }
    }

    /// Frees the slot of a saga that has finished or only waits, and answers those who await that.
    fn unload(&mut self, saga: &mut Active) {
        self.set_timer(saga, None);
        saga.attempts.interrupt(|_| true, &mut self.effects);
        self.free_slot(saga);

        let mut callers = take(&mut saga.waiters.settled);
        let answer = if saga.log.place == Place::Finished {
            callers.extend(self.watchers.remove(&saga.id).unwrap_or_default());
            Answer::Finished(saga.result())
        } else {
            Answer::Done
        };
        for caller in callers {
            self.effects.answer(caller, answer.clone());
        }
    }

    /// Replaces the timer of `saga` with one for the age `timeout`.
    fn set_timer(&mut self, saga: &mut Active, timeout: Option<Duration>) {
        let next = timeout.map(|timeout| timeout.min(saga.age.saturating_add(MAX_SLEEP)));
        if next == saga.timer.map(|timer| timer.age) {
            return;
        }

        if let Some(timer) = saga.timer.take() {
            self.timers.remove(&(timer.uptime, Arc::clone(&saga.id)));
        }
        if let Some(age) = next {
            let uptime = self.moment.now.uptime + age.saturating_sub(saga.age);
            self.timers.insert((uptime, Arc::clone(&saga.id)));
            saga.timer = Some(Timer { uptime, age });
        }
    }

    fn on_compensation_stuck(&mut self, saga: &Active, step: usize) {
        self.effects.report(Report::CompensationExhausted {
            saga: Arc::clone(&saga.id),
            step: saga.definition.graph.name_of(step).to_owned(),
            error: saga.attempts.last_error(step),
        });
        self.set_stuck(&saga.id);
    }

    pub(super) fn on_finished(&mut self, saga: &Active, outcome: SagaOutcome) {
        self.effects.report(Report::Finished(outcome));
        self.clear_stuck(&saga.id);
    }

    /// Counts `saga` as stuck for as long as its doubt holds it up.
    fn report_doubt(&mut self, saga: &Active) {
        if !saga.was_in_doubt {
            return;
        }

        if !saga.machine.is_held(saga.age) {
            if !saga.machine.steps().contains(&StepState::Stuck) {
                self.clear_stuck(&saga.id);
            }
            return;
        }

        // Sagas that wait are not in memory, so nothing else limits their number.
        if self.stuck.len() < self.share_of(Limit::New) && self.set_stuck(&saga.id) {
            self.effects
                .report(Report::HeldByDoubt(Arc::clone(&saga.id)));
        }
    }
}
