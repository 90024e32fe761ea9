//! How a [`SagaBucket`] answers requests.

use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use greenroom_protocols_core::saga::{Input, SagaOutcome, SignalState};

use super::loads::PendingLoad;
use super::starts::await_start;
use super::{Limit, SagaBucket, Slot};
use crate::saga::hosted::active::{Active, bare_status};
use crate::saga::hosted::events::{Caller, Effect, Report};
use crate::saga::hosted::stored::{Entry, Outcome, PAGE_LEN, Place};
use crate::saga::hosted::wire::{Action, Answer, Denial};
use crate::saga::{AnyDefinition, SagaState};

/// The least time between two searches for callers that have given up.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

impl SagaBucket {
    /// Passes a request to the saga `id`, which is first loaded if it is not in memory.
    pub(super) fn on_request(&mut self, id: String, action: Action, caller: Caller) {
        if let Action::InFlight = action {
            return self.effects.answer(caller, self.list_running(&id));
        }

        let deadline = caller.deadline;
        self.sweep_at = Some(self.sweep_at.map_or(deadline, |at| at.min(deadline)));

        if let Some(mut saga) = self.take_active(&id) {
            self.serve(&mut saga, action, caller);
            return self.drive(saga);
        }

        let has_room = self.has_room(Limit::Existing);
        match self.slots.get_mut(&*id) {
            Some(Slot::Loading(pending)) => pending.waiting.push((action, caller)),
            Some(Slot::Unusable(reason)) => {
                self.effects
                    .answer(caller, deny_suspended(&id, reason, &action));
            }
            // A timer is retried until there is room, so refusing it must not read the store.
            _ if matches!(action, Action::Wake(_)) && !has_room => {
                let denial = self.throttle();
                self.effects.answer(caller, denial);
            }
            _ => self.load(id.into(), PendingLoad::for_request(action, caller)),
        }
    }

    /// Counts a request for which there is no room, and returns its answer.
    pub(super) fn throttle(&mut self) -> Denial {
        self.effects.report(Report::Throttled);
        Denial::Overloaded
    }

    pub(super) fn serve(&mut self, saga: &mut Active, action: Action, caller: Caller) {
        if saga.suspension.is_some() {
            self.serve_suspended(saga, action, caller);
        } else {
            self.serve_active(saga, action, caller);
        }
    }

    fn serve_active(&mut self, saga: &mut Active, action: Action, caller: Caller) {
        if let (Action::Wake(timer), Place::Waiting(current)) = (&action, saga.log.place)
            && *timer == current
        {
            // The wall clock may have been set back since it has made the timer due.
            saga.advance(current.due());
        }
        saga.advance(self.moment.now.wall);

        let outcome = saga.machine.outcome();
        let answer = match action {
            Action::Start(ref input) | Action::Run(ref input) => {
                match self.check_repeat(&saga.input.record, saga.starter.as_deref(), input, &caller)
                {
                    Ok(()) => {
                        await_start(saga, &action, caller);
                        return;
                    }
                    Err(denial) => denial.into(),
                }
            }
            Action::Settled => {
                saga.waiters.settled.push(caller);
                return;
            }
            Action::Result => {
                self.watch(&saga.id, caller);
                return;
            }
            Action::Status => state(match outcome {
                Some(outcome) => SagaState::Finished(outcome),
                None => SagaState::Active(saga.status(&self.catalog.executor)),
            }),
            Action::Signal(name, value) => serve_signal(saga, &name, value, &caller),
            // The timer is delivered again until its effect is durable.
            Action::Wake(_) => Answer::Done,
            _ if outcome.is_some() => {
                saga.waiters.settled.push(caller);
                return;
            }
            Action::Cancel if saga.machine.is_irreversible() => Answer::Nothing,
            Action::Cancel => control(saga, Input::Cancel, &caller),
            Action::Resume => {
                self.clear_stuck(&saga.id);
                control(saga, Input::Resume, &caller)
            }
            Action::ClearDoubt => control(saga, Input::ClearDoubt, &caller),
            Action::ForceFinish(outcome) => match saga.entity_step_against(outcome) {
                Some(step) => Denial::RestoredStep(step).into(),
                None => control(saga, Input::ForceFinish(outcome), &caller),
            },
            _ => Answer::Nothing,
        };

        saga.waiters.answers.push((caller, answer));
    }

    /// Serves a request for a waiting saga for which there is no room in memory.
    pub(super) fn serve_without_waking(&mut self, saga: &Active, action: &Action, caller: Caller) {
        let answer = match action {
            Action::Result => {
                self.watch(&saga.id, caller);
                return;
            }
            Action::Status => state(SagaState::Active(saga.status(&self.catalog.executor))),
            Action::Settled => Answer::Done,
            Action::Erase => Answer::Nothing,
            Action::Start(input) | Action::Run(input) => {
                let checked =
                    self.check_repeat(&saga.input.record, saga.starter.as_deref(), input, &caller);
                checked.map_or_else(Answer::Denied, |()| Answer::Done)
            }
            _ => self.throttle().into(),
        };
        self.effects.answer(caller, answer);
    }

    fn watch(&mut self, id: &Arc<str>, caller: Caller) {
        self.watchers
            .entry(Arc::clone(id))
            .or_default()
            .push(caller);
    }

    /// Drops the callers that have given up.
    pub(super) fn sweep(&mut self, uptime: Duration) {
        let mut next = None::<Duration>;
        let mut keep = |caller: &Caller| {
            let is_waiting = uptime < caller.deadline;
            if !is_waiting {
                self.effects.push(Effect::Forget(caller.id));
            } else if next.is_none_or(|next| caller.deadline < next) {
                next = Some(caller.deadline);
            }
            is_waiting
        };

        self.watchers.retain(|_, callers| {
            callers.retain(&mut keep);
            !callers.is_empty()
        });
        for slot in self.slots.values_mut() {
            match slot {
                Slot::Loading(pending) => pending.waiting.retain(|(_, caller)| keep(caller)),
                Slot::Active(saga) => {
                    saga.waiters.settled.retain(&mut keep);
                    saga.waiters.answers.retain(|(caller, _)| keep(caller));
                }
                Slot::Taken | Slot::Unusable(_) => {}
            }
        }

        self.sweep_at = next.map(|next| next.max(uptime + SWEEP_INTERVAL));
    }

    pub(super) fn serve_finished(
        &self,
        outcome: &Outcome,
        log: &[Entry],
        action: Action,
        caller: &Caller,
    ) -> Answer {
        match action {
            Action::Start(input) | Action::Run(input) => {
                // The start is missing only while the records of the saga expire.
                let start = log.first().and_then(|entry| entry.start.as_ref());
                let checked = start.map_or(Ok(()), |start| {
                    self.check_repeat(&start.input, start.starter.as_deref(), &input, caller)
                });
                match checked {
                    Ok(()) => Answer::Finished(outcome.result.clone()),
                    Err(denial) => denial.into(),
                }
            }
            Action::Erase => Answer::Done,
            Action::Status => state(SagaState::Finished(match outcome.result {
                Ok(_) => SagaOutcome::Completed,
                Err(_) => SagaOutcome::Compensated,
            })),
            Action::Signal(name, value) => {
                let mut definitions = self.catalog.definitions.iter();
                let definition = definitions.find(|known| known.signal_step(&name).is_some());
                let definition = definition.unwrap_or_else(|| self.catalog.current());

                let state = match outcome.signals.iter().find(|(other, _)| *other == name) {
                    Some((_, Some(step))) => {
                        let stored = log.iter().find_map(|entry| entry.signal(*step));
                        stored.map_or(SignalState::Closed, SignalState::Received)
                    }
                    Some((_, None)) => SignalState::TimedOut,
                    None => SignalState::Closed,
                };

                let checked = check_signal(definition, &name, &value, |_| state);
                checked.map_or_else(Answer::Denied, |_| Answer::Done)
            }
            _ => Answer::Finished(outcome.result.clone()),
        }
    }

    /// Returns a page of the running sagas whose IDs follow `after`.
    fn list_running(&self, after: &str) -> Answer {
        let later = (Bound::Excluded(after), Bound::Unbounded);
        let sagas = self
            .slots
            .range::<str, _>(later)
            .filter_map(|(id, slot)| match slot {
                Slot::Active(saga) => {
                    // It has finished, or only waits, once that is durable.
                    let is_listed = saga.is_running() || saga.log.unwritten > 0;
                    is_listed.then(|| saga.status(&self.catalog.executor))
                }
                Slot::Loading(pending) => pending.is_running.then(|| bare_status(id, None)),
                Slot::Unusable(reason) => Some(bare_status(id, Some(reason))),
                Slot::Taken => None,
            });

        Answer::Sagas(sagas.take(PAGE_LEN).collect())
    }
}

fn state(state: SagaState) -> Answer {
    Answer::State(Box::new(state))
}

pub(super) fn deny_suspended(id: &str, reason: &str, action: &Action) -> Answer {
    match action {
        Action::Status => state(SagaState::Active(bare_status(id, Some(reason)))),
        _ => Denial::Suspended(reason.to_owned()).into(),
    }
}

fn control(saga: &mut Active, input: Input<Bytes>, caller: &Caller) -> Answer {
    saga.handle(input);
    // A repeat changes nothing, so it is not the cause of the next write.
    if !saga.machine.is_durable() {
        saga.log.cause = saga.log.cause.or(caller.cause);
    }
    Answer::Done
}

fn serve_signal(saga: &mut Active, name: &str, value: Bytes, caller: &Caller) -> Answer {
    let state_of = |step| saga.machine.signal(step);
    let checked = check_signal(&saga.definition, name, &value, state_of);
    match checked {
        Ok(step) => control(saga, Input::Signal(step, value), caller),
        Err(denial) => denial.into(),
    }
}

/// Returns the step of the signal `name`, if `value` is acceptable or has been accepted before.
pub(super) fn check_signal<'a>(
    definition: &AnyDefinition,
    name: &str,
    value: &[u8],
    state: impl FnOnce(usize) -> SignalState<&'a Bytes>,
) -> Result<usize, Denial> {
    let unknown = || Denial::UnknownSignal(name.to_owned(), definition.graph.name().to_owned());
    let step = definition.signal_step(name).ok_or_else(unknown)?;

    let state = state(step);
    let earlier = match state {
        SignalState::Received(earlier) => Some(&earlier[..]),
        _ => None,
    };

    let is_repeat = definition.check_signal(step, earlier, value);
    match (state, is_repeat.map_err(Denial::Input)?) {
        (SignalState::Open, _) | (SignalState::Received(_), true) => Ok(step),
        (SignalState::Received(_), false) => Err(Denial::SignalConflict),
        (SignalState::TimedOut, _) => Err(Denial::SignalTimedOut),
        (SignalState::Closed, _) => Err(Denial::Finished),
    }
}
