//! The state machine of one orchestrated saga.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use greenroom_machine::{Machine, Timers};
use serde::{Deserialize, Serialize};

use super::output::{AbortCause, Output, OutputQueue, SagaLogRecord, SagaOutcome};
use super::plan::SagaPlan;
use super::step_graph::StepKind;
use super::step_state::{StepOutcome, StepState};

/// How long the completion of a step that enables no other step waits to share a write with that of
/// a concurrent step. If it is lost, the step is retried, as after any crash before its write.
const MAX_WRITE_DELAY: Duration = Duration::from_millis(100);

/// The delay before a retry, unless the driver [replaces](Input::DelayRetry) it.
const DEFAULT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The least time, in seconds, by which a timeout of a saga in doubt is postponed.
const MIN_POSTPONEMENT_SECS: u64 = 64;

/// An input to [`Saga`]. Steps are identified by their index in the
/// [`StepGraph`](super::StepGraph).
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Input<R> {
    /// An attempt to execute or resolve the step finished with this outcome.
    StepFinished(usize, StepOutcome<R>),
    /// An attempt to compensate the step succeeded (`true`) or failed (`false`).
    CompensationFinished(usize, bool),
    /// Follows the input for a failed attempt, and sets the time until the next one, which is
    /// otherwise 100 ms. Ignored unless the step waits for a [retry](Saga::retry).
    DelayRetry {
        /// The step whose attempt has failed.
        step: usize,
        /// The time from now until the next attempt.
        delay: Duration,
    },
    /// The write with this sequence number is durable.
    Persisted(u64),
    /// Requests compensation of the saga. Has no effect once the saga has passed its pivot.
    Cancel,
    /// The signal of the step has arrived. Ignored unless its state is [`SignalState::Open`].
    Signal(usize, R),
    /// Retries stuck compensations and failed attempts now, after an operator has fixed the cause.
    Resume,
    /// Finishes the saga with this outcome, without running any more steps or compensations.
    ForceFinish(SagaOutcome),
    /// Lets the timeouts and limits of a saga [in doubt](Saga::is_in_doubt) apply again.
    ClearDoubt,
}

/// What has become of the signal of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SignalState<R> {
    /// The signal would be accepted now.
    Open,
    /// The signal has arrived with this value.
    Received(R),
    /// The step's time has passed first.
    TimedOut,
    /// The saga compensates or has finished, or the step takes no signal.
    Closed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Timer {
    /// The backoff before the next attempt to execute, resolve or compensate a step.
    Retry(usize),
    /// The end of a sleep, or of the wait for a signal.
    Wait(usize),
    Deadline,
    /// The end of [`MAX_WRITE_DELAY`].
    Flush,
}

/// The failed attempts of a step and the time of its next one. A driver stores the latest for each
/// step, because a log of them would grow without bound.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct StepRetry {
    phase: RetryPhase,
    attempts: u32,
    at: Duration,
}

impl StepRetry {
    /// Returns the number of attempts that have failed.
    #[must_use]
    pub const fn attempts(&self) -> u32 {
        self.attempts
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
enum RetryPhase {
    Executing,
    Resolving,
    Compensating,
}

/// The sans-I/O state machine of one saga. It executes each step once its dependencies have
/// completed, and compensates the steps in reverse order if one is refused.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Saga<R> {
    plan: Arc<SagaPlan>,
    steps: Vec<StepState<R>>,
    /// The value of each signal that has arrived, or `None` if its step has timed out.
    signals: BTreeMap<usize, Option<R>>,
    /// Whether the saga should compensate as soon as its pivot (the irreversible step) is known not
    /// to have completed.
    abort_requested: bool,
    /// Whether compensation has started. This is irreversible.
    is_compensating: bool,
    outcome: Option<SagaOutcome>,
    /// That of the plan, for as long as the saga is [in doubt](Self::is_in_doubt).
    doubt: Option<u8>,
    /// The stored retries, until their steps would have their first attempt.
    retries: BTreeMap<usize, StepRetry>,
    timers: Timers<Timer>,
    outputs: OutputQueue<R>,
}

impl<R: Clone> Saga<R> {
    /// Starts a saga, or recovers it from its persisted `records`. `now` is measured from the
    /// original start of the saga.
    #[must_use]
    pub fn open(
        now: Duration,
        plan: Arc<SagaPlan>,
        records: impl IntoIterator<Item = SagaLogRecord<R>>,
    ) -> Self {
        Self::open_with_retries(now, plan, records, BTreeMap::new())
    }

    /// Like [`open`](Self::open), but each step continues with its last [`retry`](Self::retry).
    #[must_use]
    pub fn open_with_retries(
        now: Duration,
        plan: Arc<SagaPlan>,
        records: impl IntoIterator<Item = SagaLogRecord<R>>,
        retries: BTreeMap<usize, StepRetry>,
    ) -> Self {
        let mut saga = Self {
            steps: plan.graph.steps().map(|_| StepState::Pending).collect(),
            doubt: plan.doubt,
            plan,
            signals: BTreeMap::new(),
            abort_requested: false,
            is_compensating: false,
            outcome: None,
            retries,
            timers: Timers::new(),
            outputs: OutputQueue::new(),
        };

        for record in records {
            saga.apply(record);
        }

        if saga.outcome.is_none() {
            saga.start(now);
        }

        saga
    }

    /// Continues an unfinished saga from the state that its records describe.
    fn start(&mut self, now: Duration) {
        let is_late = self.plan.deadline.is_some_and(|deadline| deadline <= now);
        if is_late && !self.is_in_doubt() && self.steps.iter().any(StepState::is_unsettled) {
            self.request_abort(AbortCause::Deadline);
        }

        // Check this first, to avoid retrying steps that are about to be compensated.
        if self.abort_requested && !self.is_compensating {
            self.maybe_start_compensation();
        }

        for step in 0..self.steps.len() {
            if !self.is_compensating && matches!(self.steps[step], StepState::Executing(_)) {
                self.attempt(step);
            }
        }

        if let Some(deadline) = self.plan.deadline {
            self.timers.set(Timer::Deadline, deadline);
        }

        self.advance(now);
    }

    /// Makes the change that `record` describes.
    fn apply(&mut self, record: SagaLogRecord<R>) {
        let (step, state) = match record {
            SagaLogRecord::StepStarted(step) => (step, StepState::Executing(0)),
            SagaLogRecord::StepCompleted(step, result) => (step, StepState::Completed(result)),
            SagaLogRecord::StepCompensated(step) => (step, StepState::Compensated),
            SagaLogRecord::WaitStarted(step, until) => match self.signals.get(&step) {
                Some(Some(value)) => (step, StepState::Completed(value.clone())),
                _ => (step, StepState::Waiting(until)),
            },
            SagaLogRecord::Signaled(step, value) => {
                self.signals.insert(step, Some(value.clone()));
                if !matches!(self.steps.get(step), Some(StepState::Waiting(_))) {
                    return;
                }
                (step, StepState::Completed(value))
            }
            SagaLogRecord::WaitElapsed(step) => {
                self.signals.insert(step, None);
                (step, StepState::Elapsed)
            }
            SagaLogRecord::DoubtCleared(cluster_id) => {
                self.doubt.take_if(|doubt| *doubt == cluster_id);
                return;
            }
            SagaLogRecord::AbortRequested(cause) => {
                self.doubt.take_if(|_| cause == AbortCause::Cancelled);
                self.abort_requested = true;
                return;
            }
            SagaLogRecord::CompensationStarted => {
                self.doubt = None;
                self.is_compensating = true;
                return;
            }
            SagaLogRecord::Finished(outcome) => {
                self.doubt = None;
                self.timers = Timers::new();
                self.outcome = Some(outcome);
                return;
            }
        };

        self.set_state(step, state);
    }

    fn set_state(&mut self, step: usize, state: StepState<R>) {
        let Some(slot) = self.steps.get_mut(step) else {
            return;
        };

        self.timers.cancel(&Timer::Retry(step));
        self.timers.cancel(&Timer::Wait(step));
        if let StepState::Waiting(until) = state {
            self.timers.set(Timer::Wait(step), until);
        }

        *slot = state;
    }

    /// Applies `record` and writes it.
    fn record(&mut self, record: SagaLogRecord<R>) {
        self.apply(record.clone());
        self.outputs.write(record);
    }

    /// Returns the outcome of the saga, or `None` if it has not finished.
    #[must_use]
    pub const fn outcome(&self) -> Option<SagaOutcome> {
        self.outcome
    }

    /// Returns the state of each step.
    #[must_use]
    pub fn steps(&self) -> &[StepState<R>] {
        &self.steps
    }

    /// Returns what has become of the signal of `step`. Handle any expired timeout first.
    #[must_use]
    pub fn signal(&self, step: usize) -> SignalState<&R> {
        let kind = self.plan.graph.kind_of(step);
        if !matches!(kind, Some(StepKind::Signal | StepKind::OptionalSignal)) {
            return SignalState::Closed;
        }

        match self.signals.get(&step) {
            Some(Some(value)) => SignalState::Received(value),
            Some(None) => SignalState::TimedOut,
            None if self.is_compensating || self.outcome.is_some() => SignalState::Closed,
            None => SignalState::Open,
        }
    }

    /// If the saga only waits, returns when it continues without a signal. Once its records are
    /// [durable](Self::is_durable), the driver can then drop it and open it again when needed.
    #[must_use]
    pub fn waits_until(&self) -> Option<Duration> {
        if self.outcome.is_some() || self.steps.iter().any(StepState::is_unsettled) {
            return None;
        }

        (0..self.steps.len())
            .map(Timer::Wait)
            .chain([Timer::Deadline])
            .filter_map(|timer| self.timers.get(&timer))
            .min()
    }

    /// Returns whether all records so far have been persisted.
    #[must_use]
    pub const fn is_durable(&self) -> bool {
        self.outputs.is_durable()
    }

    /// Returns whether compensation has started.
    #[must_use]
    pub const fn is_compensating(&self) -> bool {
        self.is_compensating
    }

    /// Returns whether a cluster that was lost in a restore may have got further with the saga.
    ///
    /// Such a saga only goes forward, because it would not know which later steps a compensation
    /// leaves in effect. Its waits for signals and its deadline do not expire, and its steps have
    /// no limit of attempts. Only a refusal or a cancellation makes it compensate.
    #[must_use]
    pub const fn is_in_doubt(&self) -> bool {
        self.doubt.is_some()
    }

    /// Returns whether only its [doubt](Self::is_in_doubt) keeps the saga from timing out or from
    /// giving up a step, so that it needs an operator.
    #[must_use]
    pub fn is_held(&self, now: Duration) -> bool {
        if !self.is_in_doubt() {
            return false;
        }

        let is_overdue = self.timeouts().any(|(_, at)| at <= now);
        let is_exhausted = self.steps.iter().enumerate().any(|(step, state)| {
            let limit = self.plan.limits(step).max_attempts;
            let has_limit = self.kind(step) != StepKind::Retriable;
            has_limit && matches!(*state, StepState::Executing(attempts) if attempts > limit)
        });
        is_overdue || is_exhausted
    }

    /// Returns the timers that a doubt postpones, each with its original time.
    fn timeouts(&self) -> impl Iterator<Item = (Timer, Duration)> {
        let steps = self.steps.iter().enumerate();
        let waits = steps.filter_map(|(step, state)| match *state {
            StepState::Waiting(until) if self.kind(step) != StepKind::Sleep => {
                Some((Timer::Wait(step), until))
            }
            _ => None,
        });

        let deadline = self.plan.deadline.filter(|_| !self.is_irreversible());
        waits.chain(deadline.map(|deadline| (Timer::Deadline, deadline)))
    }

    /// Moves the expired timeouts of a saga in doubt into the future. They stay set, so that the
    /// driver opens and reports the saga now and then. The intervals double, because each wakeup
    /// adds to its log, and they do not depend on when it was opened.
    fn postpone_timeouts(&mut self, now: Duration) {
        let expired: Vec<_> = self.timeouts().filter(|(_, at)| *at <= now).collect();
        for (timer, at) in expired {
            let overdue = now.saturating_sub(at).as_secs();
            let delay = (overdue + 1).max(MIN_POSTPONEMENT_SECS).next_power_of_two();
            self.timers.set(timer, at + Duration::from_secs(delay));
        }
    }

    fn clear_doubt(&mut self) {
        let Some(cluster_id) = self.doubt else {
            return;
        };
        self.record(SagaLogRecord::DoubtCleared(cluster_id));

        let timeouts: Vec<_> = self.timeouts().collect();
        for (timer, at) in timeouts {
            self.timers.set(timer, at);
        }
    }

    /// Returns whether the saga can no longer be compensated: its pivot has completed, or a
    /// retriable step has started.
    #[must_use]
    pub fn is_irreversible(&self) -> bool {
        self.steps
            .iter()
            .enumerate()
            .any(|(step, state)| match self.kind(step) {
                StepKind::Pivot => state.is_done(),
                StepKind::Retriable => !state.has_no_effect(),
                _ => false,
            })
    }

    fn kind(&self, step: usize) -> StepKind {
        self.plan.graph.as_slice()[step].kind
    }

    /// Returns the retry for which `step` waits.
    #[must_use]
    pub fn retry(&self, step: usize) -> Option<StepRetry> {
        let (phase, attempts) = match *self.steps.get(step)? {
            StepState::Executing(attempts) => (RetryPhase::Executing, attempts),
            StepState::Resolving(attempts) => (RetryPhase::Resolving, attempts),
            StepState::Compensating(attempts) => (RetryPhase::Compensating, attempts),
            _ => return None,
        };

        let at = self.timers.get(&Timer::Retry(step))?;
        Some(StepRetry {
            phase,
            attempts,
            at,
        })
    }

    /// Makes `step` wait for its stored `retry`. Returns `false` if the step has moved on since.
    fn restore_retry(&mut self, step: usize, retry: StepRetry) -> bool {
        use StepState::{Compensating, Executing, Resolving};

        self.steps[step] = match (&self.steps[step], retry.phase) {
            (Executing(_), RetryPhase::Executing) => Executing(retry.attempts),
            (Executing(_) | Resolving(_), RetryPhase::Resolving) => Resolving(retry.attempts),
            (Compensating(_), RetryPhase::Compensating) => Compensating(retry.attempts),
            _ => return false,
        };

        self.timers.set(Timer::Retry(step), retry.at);
        true
    }

    /// Requests the next attempt to execute, resolve or compensate `step`.
    fn attempt(&mut self, step: usize) {
        if let Some(retry) = self.retries.remove(&step) {
            let is_restored = self.restore_retry(step, retry);
            if is_restored {
                return;
            }
        }

        match &mut self.steps[step] {
            StepState::Executing(attempts) => {
                *attempts += 1;
                self.outputs.emit_after_persist(Output::Execute(step));
            }
            StepState::Resolving(attempts) => {
                *attempts += 1;
                self.outputs
                    .emit_after_persist(Output::ResolveOrReject(step));
            }
            StepState::Compensating(attempts) => {
                *attempts += 1;
                self.outputs.emit_after_persist(Output::Compensate(step));
            }
            _ => {}
        }
    }

    fn schedule_retry(&mut self, now: Duration, step: usize) {
        let retry_at = now.saturating_add(DEFAULT_RETRY_DELAY);
        self.timers.set(Timer::Retry(step), retry_at);
    }

    fn delay_retry(&mut self, now: Duration, step: usize, delay: Duration) {
        if self.retry(step).is_some() {
            let retry_at = now.saturating_add(delay);
            self.timers.set(Timer::Retry(step), retry_at);
        }
    }

    /// Starts every step or compensation that is ready, and finishes the saga if none remains.
    fn advance(&mut self, now: Duration) {
        if self.outcome.is_some() {
            return;
        }

        if self.abort_requested && !self.is_compensating {
            self.maybe_start_compensation();
        }

        // A wait can end at once, which makes further steps ready.
        let mut has_changed = true;
        while has_changed {
            has_changed = false;
            for step in 0..self.steps.len() {
                let is_changed = if self.is_compensating {
                    self.maybe_compensate_step(step)
                } else {
                    self.maybe_start_step(now, step)
                };
                has_changed |= is_changed && self.kind(step).is_wait();
            }
        }

        // The deadline can only start the compensation, which has begun or is no longer possible.
        if self.plan.deadline.is_some() && (self.is_compensating || self.is_irreversible()) {
            self.timers.cancel(&Timer::Deadline);
        }

        if self.is_compensating {
            if self.steps.iter().all(StepState::has_no_effect) {
                self.finish(SagaOutcome::Compensated);
            }
        } else if self.steps.iter().all(StepState::is_done) {
            self.finish(SagaOutcome::Completed);
        }
    }

    fn finish(&mut self, outcome: SagaOutcome) {
        self.record(SagaLogRecord::Finished(outcome));
        self.outputs.emit_after_persist(Output::Finished(outcome));
    }

    fn force_finish(&mut self, outcome: SagaOutcome) {
        if self.outcome.is_none() {
            // Responses to the attempts in flight must be ignored.
            self.steps.fill(StepState::Pending);
            self.finish(outcome);
        }
    }

    /// Starts `step` if all its dependencies have completed. The start is persisted before the step
    /// executes, so that recovery knows to compensate it. Returns whether the step was started.
    fn maybe_start_step(&mut self, now: Duration, step: usize) -> bool {
        let dependencies = &self.plan.graph.as_slice()[step].dependencies;
        let is_ready = matches!(self.steps[step], StepState::Pending)
            && !self.abort_requested
            && dependencies
                .iter()
                .all(|dependency| self.steps[*dependency].is_done());

        if !is_ready {
            return false;
        }

        if self.kind(step).is_wait() {
            let until = now.saturating_add(self.plan.wait(step));
            self.record(SagaLogRecord::WaitStarted(step, until));
        } else {
            self.record(SagaLogRecord::StepStarted(step));
            self.attempt(step);
        }

        true
    }

    /// Compensates `step` if it may have executed and all its dependents are compensated. Returns
    /// whether its state has changed.
    fn maybe_compensate_step(&mut self, step: usize) -> bool {
        let state = &self.steps[step];
        let node = &self.plan.graph.as_slice()[step];
        let may_have_run =
            state.is_done() || matches!(state, StepState::Executing(_) | StepState::Waiting(_));
        let is_ready = may_have_run
            && node
                .dependents
                .iter()
                .all(|dependent| self.steps[*dependent].has_no_effect());
        if !is_ready {
            return false;
        }

        if node.kind.is_wait() {
            // This needs no record, because recovery comes to the same conclusion.
            self.set_state(step, StepState::Compensated);
        } else {
            self.set_state(step, StepState::Compensating(0));
            self.attempt(step);
        }

        true
    }

    /// Starts compensation unless the saga has passed its pivot. A pivot in flight is resolved
    /// first.
    fn maybe_start_compensation(&mut self) {
        if self.is_irreversible() {
            self.abort_requested = false;
            return;
        }

        let pivot = (0..self.steps.len()).find(|step| self.kind(*step) == StepKind::Pivot);
        match pivot.map(|step| (step, &self.steps[step])) {
            Some((step, StepState::Executing(_))) => {
                self.set_state(step, StepState::Resolving(0));
                self.attempt(step);
            }
            Some((_, StepState::Resolving(_))) => {}
            _ => self.record(SagaLogRecord::CompensationStarted),
        }
    }

    /// Records the first cause for which the saga should compensate.
    fn request_abort(&mut self, cause: AbortCause) {
        let is_decided = self.outcome.is_some() || self.is_compensating || self.is_irreversible();
        if !is_decided && !self.abort_requested {
            self.record(SagaLogRecord::AbortRequested(cause));
        }
    }

    fn handle_step_finished(&mut self, now: Duration, step: usize, outcome: StepOutcome<R>) {
        let (attempts, is_resolving) = match self.steps.get(step) {
            Some(StepState::Executing(attempts)) => (*attempts, false),
            Some(StepState::Resolving(attempts)) => (*attempts, true),
            // A late response to an earlier attempt.
            _ => return,
        };

        let is_exhausted = attempts >= self.plan.limits(step).max_attempts && !self.is_in_doubt();
        match (outcome, self.kind(step)) {
            (StepOutcome::Completed(result), _) => {
                let record = SagaLogRecord::StepCompleted(step, result);
                self.apply(record.clone());
                self.outputs.write_deferred(record);
            }
            (StepOutcome::Refused, StepKind::Compensatable | StepKind::Pivot) => {
                self.request_abort(AbortCause::Refused(step));
                self.record(SagaLogRecord::StepCompensated(step));
            }
            (StepOutcome::Unknown, StepKind::Compensatable) if is_exhausted => {
                self.request_abort(AbortCause::Exhausted(step));
            }
            (StepOutcome::Unknown, StepKind::Pivot) if is_exhausted && !is_resolving => {
                self.set_state(step, StepState::Resolving(0));
                self.attempt(step);
            }
            _ => self.schedule_retry(now, step),
        }

        self.advance(now);

        if !self.outputs.has_deferred() {
            self.timers.cancel(&Timer::Flush);
        } else if self.timers.get(&Timer::Flush).is_none() {
            self.timers
                .set(Timer::Flush, now.saturating_add(MAX_WRITE_DELAY));
        }
    }

    fn handle_compensation_finished(&mut self, now: Duration, step: usize, succeeded: bool) {
        let Some(&StepState::Compensating(attempts)) = self.steps.get(step) else {
            return;
        };

        if succeeded {
            self.record(SagaLogRecord::StepCompensated(step));
            self.advance(now);
        } else if attempts >= self.plan.limits(step).max_compensation_attempts {
            self.steps[step] = StepState::Stuck;
            self.outputs
                .emit_after_persist(Output::CompensationStuck(step));
        } else {
            self.schedule_retry(now, step);
        }
    }

    fn handle_wait_elapsed(&mut self, now: Duration, step: usize) {
        self.record(SagaLogRecord::WaitElapsed(step));
        if self.kind(step) == StepKind::Signal {
            self.request_abort(AbortCause::TimedOut(step));
        }

        self.advance(now);
    }

    fn abort(&mut self, now: Duration, cause: AbortCause) {
        self.request_abort(cause);
        self.advance(now);
    }

    fn resume(&mut self) {
        for step in 0..self.steps.len() {
            if matches!(self.steps[step], StepState::Stuck) {
                self.steps[step] = StepState::Compensating(0);
                self.attempt(step);
            } else if self.timers.get(&Timer::Retry(step)).is_some() {
                self.timers.cancel(&Timer::Retry(step));
                self.attempt(step);
            }
        }
    }
}

impl<R: Clone> Machine for Saga<R> {
    type Input = Input<R>;
    type Output = Output<R>;

    fn handle(&mut self, now: Duration, input: Input<R>) {
        match input {
            Input::StepFinished(step, outcome) => self.handle_step_finished(now, step, outcome),
            Input::CompensationFinished(step, succeeded) => {
                self.handle_compensation_finished(now, step, succeeded)
            }
            Input::DelayRetry { step, delay } => self.delay_retry(now, step, delay),
            Input::Persisted(seq) => self.outputs.handle_persisted(seq),
            Input::Cancel => {
                // An earlier cause keeps the cancellation itself out of the log.
                if self.abort_requested {
                    self.clear_doubt();
                }
                self.abort(now, AbortCause::Cancelled);
            }
            Input::Signal(step, value) => {
                if matches!(self.signal(step), SignalState::Open) {
                    self.record(SagaLogRecord::Signaled(step, value));
                    self.advance(now);
                }
            }
            Input::Resume => self.resume(),
            Input::ForceFinish(outcome) => self.force_finish(outcome),
            Input::ClearDoubt => self.clear_doubt(),
        }
    }

    fn handle_timeout(&mut self, now: Duration) {
        loop {
            // In each round, because the end of a sleep can start a wait that takes no time.
            if self.is_in_doubt() {
                self.postpone_timeouts(now);
            }
            let Some(timer) = self.timers.pop_expired(now) else {
                return;
            };

            // After a pause, an earlier timer must not start an attempt beyond the deadline.
            let is_late = self
                .timers
                .get(&Timer::Deadline)
                .is_some_and(|deadline| deadline <= now);

            // The timeout of a required signal aborts the saga itself, and starts no step.
            if is_late
                && let Timer::Wait(step) = timer
                && self.kind(step) != StepKind::Signal
            {
                self.request_abort(AbortCause::Deadline);
            }

            match timer {
                Timer::Retry(_) if is_late => {
                    self.timers.set(timer, now);
                    self.timers.cancel(&Timer::Deadline);
                    self.abort(now, AbortCause::Deadline);
                }
                Timer::Retry(step) => self.attempt(step),
                Timer::Wait(step) => self.handle_wait_elapsed(now, step),
                Timer::Deadline => self.abort(now, AbortCause::Deadline),
                Timer::Flush => self.outputs.flush(),
            }
        }
    }

    fn poll_output(&mut self) -> Option<Output<R>> {
        self.outputs.poll()
    }

    fn poll_timeout(&self) -> Option<Duration> {
        self.timers.next_deadline()
    }
}
