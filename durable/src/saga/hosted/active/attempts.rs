//! [`Attempts`]: the attempts of a saga that are in flight, and what the earlier ones have left.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::AbortHandle;
use greenroom_machine::SeededRng;
use greenroom_protocols::internal::retry_delay;
use greenroom_protocols_core::saga::{
    AbortCause, Input, Saga, SagaLogRecord, StepOutcome, StepState,
};

use super::{Active, Records};
use crate::losses::Losses;
use crate::saga::hosted::events::{
    Attempt, AttemptId, Attempted, Effect, Effects, Handler, Report,
};
use crate::saga::hosted::stored::Failures;
use crate::saga::{Executor, StepContext, StepError, StepWrites};
use crate::store::records::encode;
use crate::wire::StepId;

/// The most bytes of an error that are kept.
const MAX_ERROR_LEN: usize = 500;

/// The bytes that the record of a step takes in a commit, besides its value.
const RECORD_OVERHEAD: usize = 32;

#[derive(Default)]
pub(in crate::saga::hosted) struct Attempts {
    running: Vec<RunningAttempt>,
    /// The attempts that wait for the gate, by step.
    pub(in crate::saga::hosted) held: BTreeMap<usize, Handler>,
    /// The steps of which the last commit says that no attempt has had an effect.
    pub(in crate::saga::hosted) mark: BTreeSet<usize>,
    /// The steps of which an earlier attempt may have had an effect.
    pub(super) unknown: BTreeSet<usize>,
    /// By step.
    pub(super) failures: BTreeMap<usize, Failures>,
    record: FailuresRecord,
    /// The records to store with the outcome of a step, or with that of its compensation.
    writes: BTreeMap<(usize, Phase), StepWrites>,
}

struct RunningAttempt {
    step: usize,
    handler: Handler,
    abort: AbortHandle,
}

/// What the store has of the failures of a saga.
#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum FailuresRecord {
    #[default]
    Absent,
    Current,
    Outdated,
}

/// The part of a step that an outcome belongs to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Execution,
    Compensation,
}

impl Handler {
    const fn phase(self) -> Phase {
        match self {
            Self::Execute | Self::Resolve => Phase::Execution,
            Self::Compensate => Phase::Compensation,
        }
    }
}

impl Attempts {
    /// Keeps those of the stored `failures` whose steps wait for a retry in `machine`.
    pub(super) fn restore_failures(
        &mut self,
        mut failures: BTreeMap<usize, Failures>,
        machine: &Saga<Bytes>,
    ) {
        if !failures.is_empty() {
            self.record = FailuresRecord::Current;
        }

        failures.retain(|step, _| machine.retry(*step).is_some());
        self.failures = failures;
    }

    /// Returns the record of the failures, if a step has scheduled a retry since the last call.
    pub(in crate::saga::hosted) fn take_failures(&mut self) -> Option<Vec<u8>> {
        (self.record == FailuresRecord::Outdated).then(|| {
            self.record = FailuresRecord::Current;
            encode(&self.failures)
        })
    }

    pub(in crate::saga::hosted) fn has_stored_failures(&self) -> bool {
        self.record != FailuresRecord::Absent
    }

    /// Returns the number of failed attempts of the step that has the most.
    pub(in crate::saga::hosted) fn most_failures(&self) -> u32 {
        let counts = self.failures.values().map(|failures| failures.attempts);
        counts.max().unwrap_or(0)
    }

    pub(in crate::saga::hosted) fn last_error(&self, step: usize) -> Option<String> {
        Some(self.failures.get(&step)?.last_error.clone())
    }

    /// Returns the error to store with `records`, if they abort the saga because of a step.
    pub(in crate::saga::hosted) fn abort_error(&self, records: &Records) -> Option<String> {
        records.iter().find_map(|record| match record {
            SagaLogRecord::AbortRequested(
                AbortCause::Refused(step) | AbortCause::Exhausted(step),
            ) => self.last_error(*step),
            _ => None,
        })
    }

    /// Returns the records that a step has asked to store with `record`, and the size of both.
    pub(in crate::saga::hosted) fn take_writes(
        &mut self,
        record: &SagaLogRecord<Bytes>,
    ) -> (Vec<(u8, u64, Vec<u8>)>, usize) {
        let (key, size) = match record {
            SagaLogRecord::StepCompleted(step, value) => ((*step, Phase::Execution), value.len()),
            SagaLogRecord::StepCompensated(step) => ((*step, Phase::Compensation), 0),
            SagaLogRecord::Signaled(_, value) => return (Vec::new(), value.len()),
            _ => return (Vec::new(), 0),
        };

        let Some(writes) = self.writes.remove(&key) else {
            return (Vec::new(), size);
        };

        let size = size + size_of_writes(&writes);
        (take(&mut *writes.lock()), size)
    }

    /// Returns the steps whose execution is held back, and of which no attempt has had an effect.
    pub(in crate::saga::hosted) fn unattempted(&self) -> BTreeSet<usize> {
        self.held
            .iter()
            .filter(|(step, handler)| **handler == Handler::Execute && !self.unknown.contains(step))
            .map(|(step, _)| *step)
            .collect()
    }

    /// Returns the step of each attempt in flight.
    pub(in crate::saga::hosted) fn running_steps(&self) -> impl Iterator<Item = usize> {
        self.running.iter().map(|attempt| attempt.step)
    }

    pub(in crate::saga::hosted) fn interrupt(
        &mut self,
        is_affected: impl Fn(usize) -> bool,
        effects: &mut Effects,
    ) {
        for attempt in self
            .running
            .extract_if(.., |attempt| is_affected(attempt.step))
        {
            effects.push(Effect::Interrupt(attempt.abort));
        }
    }
}

/// What a saga needs to know about the bucket in which one of its attempts has ended.
pub(in crate::saga::hosted) struct Surroundings<'a> {
    /// The most bytes of a result in a commit.
    pub(in crate::saga::hosted) max_size: usize,
    pub(in crate::saga::hosted) losses: Losses,
    pub(in crate::saga::hosted) jitter: &'a mut SeededRng,
    pub(in crate::saga::hosted) effects: &'a mut Effects,
}

impl Active {
    /// Notes that an attempt of `handler` begins in `run`, and returns it.
    pub(in crate::saga::hosted) fn begin_attempt(
        &mut self,
        executor: &Executor,
        run: u64,
        step_id: StepId,
        handler: Handler,
    ) -> Attempt {
        let step = step_id.index as usize;
        let definition = &self.definition;
        let mut key = executor.idempotency_key(self.number, run, definition.graph.name_of(step));
        key.completed_earlier = self.earlier_outputs.contains_key(&definition.names[step]);
        key.cause = self.key_cause();

        let writes = StepWrites::default();
        let mut context = StepContext::new(
            Arc::clone(&self.id),
            Arc::clone(&self.input.value),
            Arc::new(key),
            Arc::clone(&self.outputs),
            Arc::clone(&writes),
            definition.version,
            Some(step_id),
        );
        if handler == Handler::Compensate {
            context.unknown_steps = self.unknown_steps();
        }

        let (abort, stop) = AbortHandle::new_pair();
        self.attempts.running.push(RunningAttempt {
            step,
            handler,
            abort,
        });

        Attempt {
            id: AttemptId {
                saga: Arc::clone(&self.id),
                number: self.number,
                step,
                handler,
            },
            definition: Arc::clone(definition),
            context,
            writes,
            started_by: self.log.started_by,
            continued_by: self.log.continued_by,
            stop,
        }
    }

    /// Returns the names of the steps whose effects may remain, although they have no result.
    fn unknown_steps(&self) -> Vec<String> {
        let is_unknown = |state: &StepState<Bytes>| {
            matches!(
                state,
                StepState::Executing(_) | StepState::Compensating(_) | StepState::Stuck
            )
        };

        let steps = self.definition.names.iter().zip(self.machine.steps());
        steps
            .filter(|(name, state)| is_unknown(state) && !self.outputs.contains_key(*name))
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Returns whether the machine waits for the result of an attempt of `handler`.
    fn expects(&self, step: usize, handler: Handler) -> bool {
        match self.machine.steps()[step] {
            StepState::Executing(_) | StepState::Resolving(_) => {
                handler.phase() == Phase::Execution
            }
            StepState::Compensating(_) => handler.phase() == Phase::Compensation,
            _ => false,
        }
    }

    /// Passes the result of an attempt to the machine, and schedules any retry.
    pub(in crate::saga::hosted) fn on_attempted(
        &mut self,
        mut attempted: Attempted,
        bucket: &mut Surroundings<'_>,
    ) {
        let AttemptId { step, handler, .. } = attempted.id;
        let running = &mut self.attempts.running;
        let is_same = |attempt: &RunningAttempt| attempt.step == step && attempt.handler == handler;
        if let Some(index) = running.iter().position(is_same) {
            running.swap_remove(index);
        }
        if !self.expects(step, handler) {
            return;
        }

        self.doubt_refusal(step, &mut attempted.result);

        let error = attempted.result.as_ref().err();
        let retry_after = error.map_or(Duration::ZERO, StepError::requested_delay);
        if error.is_some() && bucket.losses.may_include(self.earliest_time()) {
            self.attempts.unknown.insert(step);
        }

        let outcome = self.note_result(attempted, bucket);
        let has_succeeded = matches!(outcome, StepOutcome::Completed(_));
        self.handle(match handler.phase() {
            Phase::Execution => Input::StepFinished(step, outcome),
            Phase::Compensation => Input::CompensationFinished(step, has_succeeded),
        });

        if let Some(retry) = self.machine.retry(step) {
            let backoff = &self.definition.step_configs[step].backoff;
            let random = bucket.jitter.next_u64();
            let delay = retry_delay(backoff, retry.attempts(), retry_after, random);
            self.handle(Input::DelayRetry { step, delay });
        }

        // The retry is read again, so that it is stored with its delay.
        if let Some(failures) = self.attempts.failures.get_mut(&step)
            && let Some(retry) = self.machine.retry(step)
        {
            failures.retry = Some(retry);
            self.attempts.record = FailuresRecord::Outdated;
        }
    }

    /// Keeps the error or the records of an attempt, and returns its outcome for the machine.
    fn note_result(
        &mut self,
        Attempted { id, result, writes }: Attempted,
        bucket: &mut Surroundings<'_>,
    ) -> StepOutcome<Bytes> {
        let step = id.step;
        let follows_unknown = match id.handler {
            Handler::Execute => !self.attempts.unknown.insert(step),
            // Its request can also be turned away before the receiver looks up the key.
            Handler::Resolve => true,
            Handler::Compensate => false,
        };
        let result = match result {
            Err(error) if follows_unknown => Err(error.after_unknown_attempt()),
            result => result,
        };

        let size = size_of_writes(&writes);
        let max_size = bucket.max_size;
        let (error, outcome) = match result {
            Ok(_) if size > max_size => (
                format!("its records take {size} bytes, but the limit is {max_size}"),
                StepOutcome::Unknown,
            ),
            Ok(value) => {
                self.attempts.failures.remove(&step);
                if size > 0 {
                    self.attempts
                        .writes
                        .insert((step, id.handler.phase()), writes);
                }

                let value = self.limit_result(step, value, max_size - size, bucket.effects);
                return StepOutcome::Completed(value);
            }
            Err(StepError::Refused(reason) | StepError::ConfirmedRefusal(reason)) => {
                self.attempts.unknown.remove(&step);
                (reason, StepOutcome::Refused)
            }
            Err(StepError::Unknown(error) | StepError::RetryAfter { error, .. }) => {
                (error, StepOutcome::Unknown)
            }
        };

        self.note_error(step, error, bucket.effects);
        outcome
    }

    /// The step has taken effect, so it completes even if its result cannot be stored.
    fn limit_result(
        &self,
        step: usize,
        value: Bytes,
        limit: usize,
        effects: &mut Effects,
    ) -> Bytes {
        if value.len() <= limit {
            return value;
        }

        effects.report(Report::ResultTooLarge {
            saga: Arc::clone(&self.id),
            step: self.definition.graph.name_of(step).to_owned(),
            size: value.len(),
            limit,
        });
        Bytes::new()
    }

    fn note_error(&mut self, step: usize, mut error: String, effects: &mut Effects) {
        error.truncate(error.floor_char_boundary(MAX_ERROR_LEN));

        let failures = self.attempts.failures.entry(step).or_default();
        failures.attempts = failures.attempts.saturating_add(1);
        failures.last_error.clone_from(&error);

        effects.report(Report::AttemptFailed {
            saga: Arc::clone(&self.id),
            step: self.definition.graph.name_of(step).to_owned(),
            attempts: failures.attempts,
            error,
        });
    }
}

fn size_of_writes(writes: &StepWrites) -> usize {
    let writes = writes.lock();
    writes
        .iter()
        .map(|(_, _, value)| value.len() + RECORD_OVERHEAD)
        .sum()
}
