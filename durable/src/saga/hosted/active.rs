//! [`Active`]: a saga in memory, with its state machine, its attempts and its errors.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::mem::{replace, take};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{AbortHandle, BoxFuture, abortable};
use futures::{FutureExt, TryFutureExt};
use greenroom::codec;
use greenroom::panic::catch_panic;
use greenroom::trace::TraceParent;
use greenroom_machine::Machine;
use greenroom_protocols::internal::retry_delay;
use greenroom_protocols_core::saga::{
    AbortCause, Input, Saga, SagaLogRecord, SagaOutcome, SignalState, StepKind, StepOutcome,
    StepState,
};
use greenroom_resilience::logging;
use tokio::time::{Instant, timeout};
use tracing::Span;
use tracing::field::Empty;

use super::doubt::set_doubt;
use super::host::{Resumable, SagaHost};
use super::stored::{Entry, Failures, Outcome, Place, Start, StoredSaga, aborted, waiting_step};
use super::wire::{Answer, Caller, SagaResult, Starter};
use crate::handle::OwnedShard;
use crate::losses::Losses;
use crate::saga::stand_in::StandIn;
use crate::saga::step_context::attempt_timed_out;
use crate::saga::{
    Aborted, ActiveSaga, AnyDefinition, Executor, FailedStep, Outputs, SagaInput, StepContext,
    StepError, StepWrites, WaitingStep,
};
use crate::store::records::{Position, encode};
use crate::wall_time::WallTime;
use crate::wire::{StartMessage, StepId, TARGET};

/// The most bytes of an error that are kept.
const MAX_ERROR_LEN: usize = 500;

/// The number of failed attempts from which a step is logged as a warning.
const QUIET_ATTEMPTS: u32 = 5;

/// The bytes that the record of a step takes in a commit, besides its value.
const RECORD_OVERHEAD: usize = 32;

pub(super) type Records = Vec<SagaLogRecord<Bytes>>;

/// The handler that an attempt calls.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Handler {
    Execute,
    Resolve,
    Compensate,
}

impl Handler {
    const fn name(self) -> &'static str {
        match self {
            Self::Execute => "execute",
            Self::Resolve => "resolve",
            Self::Compensate => "compensate",
        }
    }

    const fn phase(self) -> Phase {
        match self {
            Self::Execute | Self::Resolve => Phase::Execution,
            Self::Compensate => Phase::Compensation,
        }
    }
}

/// The part of a step that an outcome belongs to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Execution,
    Compensation,
}

/// An attempt that has ended.
pub(super) struct Attempted {
    step: usize,
    handler: Handler,
    result: Result<Bytes, StepError>,
    writes: StepWrites,
}

/// An attempt that is in flight.
struct RunningAttempt {
    step: usize,
    handler: Handler,
    abort: AbortHandle,
}

/// When the bucket next calls the machine of a saga.
#[derive(Clone, Copy)]
pub(super) struct Wakeup {
    pub(super) at: Instant,
    /// The machine's time then.
    pub(super) saga_time: Duration,
}

/// The state of a saga that this release cannot resume.
pub(super) struct Suspension {
    pub(super) reason: String,
    /// Those in the log. The machine also has some that are never stored.
    pub(super) records: Records,
    /// Whether it has just been cancelled, so that this release may be able to finish it.
    pub(super) needs_reload: bool,
}

pub(super) struct Active {
    pub(super) id: Arc<str>,
    pub(super) number: u64,
    pub(super) definition: Arc<AnyDefinition>,
    pub(super) machine: Saga<Bytes>,
    pub(super) input: SagaInput,
    pub(super) started_at: WallTime,
    /// The time since `started_at`. Unlike the wall clock, it never decreases.
    pub(super) now: Duration,
    /// The start, until it is part of a commit.
    pub(super) start: Option<Start>,
    /// The span of the request that has changed the saga, until it is part of a commit.
    pub(super) cause: Option<TraceParent>,
    /// The span that has started the saga, which is the parent of its steps.
    pub(super) started_by: Option<TraceParent>,
    pub(super) starter: Option<Box<Starter>>,
    /// The expiry of the trace that an earlier saga has left, until the first commit removes it.
    pub(super) obsolete_expiry: Option<Position>,
    /// Whether a restore had put the saga in doubt when it was created or loaded.
    pub(super) was_in_doubt: bool,
    /// The span of the last signal or intervention, to which later steps are linked.
    continued_by: Option<TraceParent>,
    /// The place after the last commit. A new saga counts as running.
    pub(super) place: Place,
    pub(super) log_len: u32,
    /// The numbers of the entries that have the input or a signal.
    pub(super) request_entries: Vec<u32>,
    /// The number of commits that are not durable yet.
    pub(super) unwritten: usize,
    attempts: Vec<RunningAttempt>,
    outputs: Outputs,
    /// The outputs at the end of the previous run.
    earlier_outputs: Outputs,
    pub(super) aborted: Option<Aborted>,
    pub(super) suspension: Option<Box<Suspension>>,
    /// By step.
    errors: BTreeMap<usize, Failures>,
    /// The steps of which an earlier attempt may have had an effect.
    in_doubt: BTreeSet<usize>,
    /// The earliest wall time at which any cluster can have ended the waits that have ended here.
    earliest_wakeup: Option<WallTime>,
    /// The same for each step that has begun to wait, if that gets no signal.
    earliest_wait_ends: BTreeMap<usize, WallTime>,
    has_new_errors: bool,
    pub(super) has_stored_errors: bool,
    /// The records to store with the outcome of a step, or with that of its compensation.
    step_writes: BTreeMap<(usize, Phase), StepWrites>,
    pub(super) timer: Option<Wakeup>,
    /// The answers that are sent once all that they reveal is durable.
    pub(super) answers: Vec<(Caller, Answer)>,
    /// The callers that wait until the saga has finished or only waits.
    pub(super) settled: Vec<Caller>,
}

impl Suspension {
    fn new(reason: String, records: &Records) -> Box<Self> {
        Box::new(Self {
            reason,
            records: records.clone(),
            needs_reload: false,
        })
    }
}

impl Resumable {
    fn suspended(stand_in: &StandIn, start: &Start) -> Self {
        Self {
            definition: Arc::clone(&stand_in.definition),
            // No step of a suspended saga runs, so nothing reads the value.
            input: SagaInput {
                value: Arc::new(()),
                record: start.input.clone(),
            },
            plan: Arc::clone(&stand_in.definition.plan),
        }
    }
}

impl Active {
    /// Creates a saga that has not been stored. Its first run has its `number`.
    pub(super) fn new(
        id: Arc<str>,
        definition: &Arc<AnyDefinition>,
        number: u64,
        input: SagaInput,
        started_at: WallTime,
        now: Duration,
        machine: Saga<Bytes>,
    ) -> Box<Self> {
        let outputs = Outputs::default();
        Box::new(Self {
            id,
            number,
            definition: Arc::clone(definition),
            was_in_doubt: machine.is_in_doubt(),
            machine,
            input,
            started_at,
            now,
            start: None,
            cause: None,
            started_by: None,
            starter: None,
            obsolete_expiry: None,
            continued_by: None,
            place: Place::Running(number),
            log_len: 0,
            request_entries: Vec::new(),
            unwritten: 0,
            attempts: Vec::new(),
            earlier_outputs: Arc::clone(&outputs),
            outputs,
            aborted: None,
            suspension: None,
            errors: BTreeMap::new(),
            in_doubt: BTreeSet::new(),
            earliest_wakeup: None,
            earliest_wait_ends: BTreeMap::new(),
            has_new_errors: false,
            has_stored_errors: false,
            step_writes: BTreeMap::new(),
            timer: None,
            answers: Vec::new(),
            settled: Vec::new(),
        })
    }

    /// Restores a saga, if need be as a suspended one. Fails if its log is unusable.
    pub(super) fn restore(
        sagas: &SagaHost,
        shard: &OwnedShard,
        stand_ins: &BTreeMap<u32, StandIn>,
        id: &Arc<str>,
        stored: StoredSaga,
    ) -> Result<Box<Self>, String> {
        let log = &stored.log;
        let mut failures = stored.failures;
        let first = log
            .first()
            .and_then(|entry| Some((entry.time, entry.start.as_ref()?)));
        let (started_at, start) = first.ok_or("its start is missing from the store")?;
        let records: Records = log.iter().flat_map(|entry| entry.records.clone()).collect();

        let stand_in = stand_ins.get(&start.fingerprint);
        let fallback = stand_in.filter(|stand_in| stand_in.can_finish(&records));
        let prepared = sagas.prepare(id, start, fallback.map(|stand_in| &stand_in.definition));
        let mut suspension = None;
        let Resumable {
            definition,
            input,
            mut plan,
        } = match (prepared, stand_in) {
            (Err(reason), Some(stand_in)) => {
                suspension = Some(Suspension::new(reason, &records));
                Resumable::suspended(stand_in, start)
            }
            (prepared, _) => prepared?,
        };

        let latest = log.iter().map(|entry| entry.time).max();
        let now = latest
            .unwrap_or(started_at)
            .max(sagas.engine.wall_time())
            .since(started_at);
        if start.deadline != definition.config.deadline {
            Arc::make_mut(&mut plan).set_deadline(start.deadline);
        }
        if sagas.may_have_lost(start, started_at) {
            set_doubt(&mut plan, shard);
        }

        let retries = failures
            .iter()
            .filter_map(|(step, failures)| Some((*step, failures.retry?)));
        let machine = Saga::open_with_retries(now, plan, records, retries.collect());

        let mut saga = Self::new(
            Arc::clone(id),
            &definition,
            start.number,
            input,
            started_at,
            now,
            machine,
        );
        saga.suspension = suspension;
        saga.starter.clone_from(&start.starter);
        saga.has_stored_errors = !failures.is_empty();
        failures.retain(|step, _| saga.machine.retry(*step).is_some());
        saga.errors = failures;

        for entry in log {
            saga.append(entry);
        }

        // The start of an attempt is not stored, so the last owner may have made any that was due.
        if let Place::Running(_) = saga.place {
            let steps = saga.machine.steps().iter().enumerate();
            let begun = steps.filter(|(_, state)| matches!(state, StepState::Executing(_)));
            saga.in_doubt = begun.map(|(step, _)| step).collect();
        }
        Ok(saga)
    }

    /// Takes note of the next entry of the log.
    pub(super) fn append(&mut self, entry: &Entry) {
        for record in &entry.records {
            self.note_wait(record, entry.time);

            let graph = &self.definition.graph;
            match record {
                SagaLogRecord::StepCompleted(step, value)
                | SagaLogRecord::Signaled(step, value) => {
                    let name = self.definition.names[*step].clone();
                    let output = self.definition.output(*step, value.clone());
                    Arc::make_mut(&mut self.outputs).insert(name, output);
                }
                SagaLogRecord::AbortRequested(cause) => {
                    self.aborted = Some(aborted(graph, *cause, entry.error.as_ref()));
                }
                _ => {}
            }
        }

        if entry.has_request() {
            self.request_entries.push(self.log_len);
        }
        if self.log_len == 0 {
            self.started_by = entry.cause;
        } else {
            self.continued_by = entry.cause.or(self.continued_by);
        }
        if let Place::Waiting(_) = entry.place {
            self.earlier_outputs = Arc::clone(&self.outputs);
        }

        self.place = entry.place;
        self.log_len += 1;
    }

    /// Moves the saga's time forward to `wall_time`, and fires the timers that are due.
    pub(super) fn advance(&mut self, wall_time: WallTime) {
        let age = wall_time.since(self.started_at);
        self.now = self.now.max(age);

        let next_timeout = self.machine.poll_timeout();
        if next_timeout.is_some_and(|at| at <= self.now) {
            self.machine.handle_timeout(self.now);
        }
    }

    pub(super) fn handle(&mut self, input: Input<Bytes>) {
        self.machine.handle(self.now, input);
    }

    /// Returns the message that has started the saga, unless a client has started it in format 2.
    pub(super) fn start_message(&self) -> Option<&StartMessage> {
        self.starter.as_ref().map(|starter| &starter.message)
    }

    /// Returns the hash that identifies the saga in its idempotency keys, unless its number does.
    pub(super) fn key_cause(&self) -> Option<[u64; 2]> {
        self.start_message().and_then(|start| start.seed.cause())
    }

    /// Returns the earliest wall time at which any cluster can have started the saga.
    pub(super) fn earliest_start(&self) -> WallTime {
        let start = self.start_message();
        start.map_or(self.started_at, |start| start.seed.earliest)
    }

    /// Returns the earliest wall time at which any cluster can have got this far. If that is before
    /// a restore, the next steps may have run already.
    pub(super) fn earliest_time(&self) -> WallTime {
        let start = self.earliest_start();
        self.earliest_wakeup
            .map_or(start, |wakeup| wakeup.max(start))
    }

    /// Advances `earliest_wakeup` by a `record` that was written at `time`. A signal does not,
    /// because it may be the repeat of one that a lost cluster has accepted.
    fn note_wait(&mut self, record: &SagaLogRecord<Bytes>, time: WallTime) {
        let wakeup = match *record {
            SagaLogRecord::WaitStarted(step, until) => {
                let end = self.started_at + until;
                let earliest_end = self.earliest_time() + end.since(time);
                self.earliest_wait_ends.insert(step, earliest_end);
                None
            }
            SagaLogRecord::WaitElapsed(step) => self.earliest_wait_ends.remove(&step),
            _ => None,
        };
        self.earliest_wakeup = self.earliest_wakeup.max(wakeup);
    }

    /// Returns whether the store has all that the saga knows.
    pub(super) fn is_durable(&self) -> bool {
        self.unwritten == 0 && self.machine.is_durable()
    }

    /// Returns the error to store with `records`, if they abort the saga because of a step.
    pub(super) fn abort_error(&self, records: &Records) -> Option<String> {
        records.iter().find_map(|record| match record {
            SagaLogRecord::AbortRequested(
                AbortCause::Refused(step) | AbortCause::Exhausted(step),
            ) => Some(self.errors.get(step)?.last_error.clone()),
            _ => None,
        })
    }

    /// Returns the records that a step has asked to store with `record`, and the size of both.
    pub(super) fn take_writes(
        &mut self,
        record: &SagaLogRecord<Bytes>,
    ) -> (Vec<(u8, u64, Vec<u8>)>, usize) {
        let (key, size) = match record {
            SagaLogRecord::StepCompleted(step, value) => ((*step, Phase::Execution), value.len()),
            SagaLogRecord::StepCompensated(step) => ((*step, Phase::Compensation), 0),
            SagaLogRecord::Signaled(_, value) => return (Vec::new(), value.len()),
            _ => return (Vec::new(), 0),
        };

        let Some(writes) = self.step_writes.remove(&key) else {
            return (Vec::new(), size);
        };

        let size = size + size_of_writes(&writes);
        let writes = take(&mut *writes.lock());
        (writes, size)
    }

    pub(super) fn cancel_attempts(&mut self, is_affected: impl Fn(usize) -> bool) {
        let affected = self
            .attempts
            .extract_if(.., |attempt| is_affected(attempt.step));
        for attempt in affected {
            attempt.abort.abort();
        }
    }

    /// Creates the span of one attempt of `handler`.
    pub(super) fn span(&self, sagas: &SagaHost, step: usize, handler: Handler) -> Span {
        let tracer = sagas.engine.node.system.tracer();
        if !tracer.is_enabled() {
            return Span::none();
        }

        let sagas = &*sagas.name;
        let saga = &*self.id;
        let step = self.definition.graph.name_of(step);
        let action = handler.name();
        let name = format!("{sagas} {action} {step}");
        let span = logging::info_span!(
            parent: None, "step",
            sagas, saga, step, action, otel.name = name, otel.status_description = Empty
        );

        tracer.set_parent(&span, self.started_by);
        tracer.add_link(&span, self.continued_by);
        span
    }

    /// Returns one attempt of `handler`, which does nothing until it is polled. It returns `None`
    /// if it is cancelled.
    pub(super) fn attempt(
        &mut self,
        executor: &Executor,
        run: u64,
        id: StepId,
        step: usize,
        handler: Handler,
        span: Span,
    ) -> impl Future<Output = Option<Attempted>> + use<> {
        if handler == Handler::Compensate {
            // The step must not take effect after its compensation.
            self.cancel_attempts(|other| other == step);
        }

        let definition = &self.definition;
        let name = &definition.names[step];
        let stored_name = definition.graph.name_of(step);
        let mut key = executor.idempotency_key(self.number, run, stored_name);
        key.completed_earlier = self.earlier_outputs.contains_key(name);
        key.cause = self.key_cause();

        let writes = StepWrites::default();
        let mut context = StepContext::new(
            Arc::clone(&self.id),
            Arc::clone(&self.input.value),
            Arc::new(key),
            Arc::clone(&self.outputs),
            Arc::clone(&writes),
            definition.version,
            Some(id),
        );

        if handler == Handler::Compensate {
            context.unknown_steps = self.unknown_steps();
        }

        let handlers = &definition.steps[step];
        let mut limit = definition.step_configs[step].attempt_timeout;
        if handlers.is_on_entity() {
            context.attempt_timeout = replace(&mut limit, Duration::MAX);
        }

        let call = match handler {
            Handler::Execute => (handlers.execute)(context),
            Handler::Resolve => (handlers.resolve)(context),
            Handler::Compensate => (handlers.compensate)(context)
                .map_ok(|()| Bytes::new())
                .boxed(),
        };

        let (call, abort) = abortable(guard(call, limit, span));
        self.attempts.push(RunningAttempt {
            step,
            handler,
            abort,
        });

        call.map(move |result| {
            Some(Attempted {
                step,
                handler,
                result: result.ok()?,
                writes,
            })
        })
    }

    /// Returns the names of the steps whose effects may remain, although they have no result.
    fn unknown_steps(&self) -> Vec<String> {
        let is_unknown = |(_, state): &(usize, &StepState<Bytes>)| {
            matches!(
                state,
                StepState::Executing(_) | StepState::Compensating(_) | StepState::Stuck
            )
        };

        let steps = self.machine.steps().iter().enumerate().filter(is_unknown);
        let names = steps.map(|(step, _)| &self.definition.names[step]);
        let names = names.filter(|name| !self.outputs.contains_key(*name));
        names.cloned().collect()
    }

    /// Passes the result of an attempt to the machine. A commit has room for `max_size` bytes of
    /// it.
    pub(super) fn on_attempted(
        &mut self,
        mut attempted: Attempted,
        max_size: usize,
        sagas: &SagaHost,
    ) {
        let step = attempted.step;
        let handler = attempted.handler;
        let phase = handler.phase();

        let is_same = |attempt: &RunningAttempt| attempt.step == step && attempt.handler == handler;
        if let Some(index) = self.attempts.iter().position(is_same) {
            self.attempts.swap_remove(index);
        }

        let name = self.definition.graph.name_of(step);
        log_step(&sagas.name, &self.id, name, handler, &attempted.result);

        let is_expected = match self.machine.steps()[step] {
            StepState::Executing(_) | StepState::Resolving(_) => phase == Phase::Execution,
            StepState::Compensating(_) => phase == Phase::Compensation,
            _ => false,
        };
        if !is_expected {
            return;
        }

        self.doubt_refusal(step, &mut attempted.result);

        let error = attempted.result.as_ref().err();
        let retry_after = error.map_or(Duration::ZERO, StepError::requested_delay);
        let sharding = &sagas.engine.node.sharding;
        if error.is_some() && Losses::of(sharding).may_include(self.earliest_time()) {
            self.in_doubt.insert(step);
        }
        let outcome = self.note_result(attempted, max_size);
        self.report_failures(step, sagas);

        let has_succeeded = matches!(outcome, StepOutcome::Completed(_));
        self.handle(match phase {
            Phase::Execution => Input::StepFinished(step, outcome),
            Phase::Compensation => Input::CompensationFinished(step, has_succeeded),
        });

        if let Some(retry) = self.machine.retry(step) {
            let backoff = &self.definition.step_configs[step].backoff;
            let random = sagas.engine.node.system.random();
            let delay = retry_delay(backoff, retry.attempts(), retry_after, random);
            self.handle(Input::DelayRetry { step, delay });
        }

        // The retry is read again, so that it is stored with its delay.
        if let Some(failures) = self.errors.get_mut(&step)
            && let Some(retry) = self.machine.retry(step)
        {
            failures.retry = Some(retry);
            self.has_new_errors = true;
        }
    }

    /// Keeps the error or the records of an attempt, and returns its outcome for the machine.
    fn note_result(&mut self, attempted: Attempted, max_size: usize) -> StepOutcome<Bytes> {
        let Attempted {
            step,
            handler,
            result,
            writes,
        } = attempted;
        let size = size_of_writes(&writes);

        let is_in_doubt = match handler {
            Handler::Execute => !self.in_doubt.insert(step),
            // Its request can also be turned away before the receiver looks up the key.
            Handler::Resolve => true,
            Handler::Compensate => false,
        };
        let result = match result {
            Err(error) if is_in_doubt => Err(error.after_unknown_attempt()),
            result => result,
        };

        match result {
            Ok(_) if size > max_size => {
                let error = format!("its records take {size} bytes, but the limit is {max_size}");
                self.note_error(step, error);
                StepOutcome::Unknown
            }
            Ok(value) => {
                self.errors.remove(&step);
                if size > 0 {
                    self.step_writes.insert((step, handler.phase()), writes);
                }
                StepOutcome::Completed(self.limit_result(step, value, max_size - size))
            }
            Err(StepError::Refused(reason) | StepError::ConfirmedRefusal(reason)) => {
                self.in_doubt.remove(&step);
                self.note_error(step, reason);
                StepOutcome::Refused
            }
            Err(StepError::Unknown(error) | StepError::RetryAfter { error, .. }) => {
                self.note_error(step, error);
                StepOutcome::Unknown
            }
        }
    }

    /// Returns the record of the failures, if a step has scheduled a retry since the last call.
    pub(super) fn take_failures(&mut self) -> Option<Vec<u8>> {
        if !self.has_new_errors {
            return None;
        }

        self.has_new_errors = false;
        self.has_stored_errors = true;
        Some(encode(&self.errors))
    }

    /// The step has taken effect, so it completes even if its result cannot be stored.
    fn limit_result(&self, step: usize, value: Bytes, limit: usize) -> Bytes {
        if value.len() <= limit {
            return value;
        }

        let saga = &*self.id;
        let step = self.definition.graph.name_of(step);
        let size = value.len();
        logging::error!(
            saga,
            step,
            size,
            limit,
            "the result of a saga step is too large to store"
        );
        Bytes::new()
    }

    /// Counts the last attempt of `step` if it has failed, and logs a step that keeps failing.
    fn report_failures(&self, step: usize, sagas: &SagaHost) {
        let Some(Failures {
            attempts,
            last_error: error,
            ..
        }) = self.errors.get(&step)
        else {
            return;
        };

        sagas.failed_attempts.fetch_add(1, Ordering::Relaxed);
        if *attempts >= QUIET_ATTEMPTS
            && let Some(suppressed) = sagas.engine.admit_warning("step")
        {
            let saga = &*self.id;
            let step = self.definition.graph.name_of(step);
            logging::warn!(
                sagas = &*sagas.name,
                saga,
                step,
                attempts,
                error,
                suppressed,
                "a saga step keeps failing; see `greenroom sagas list`"
            );
        }
    }

    fn note_error(&mut self, step: usize, mut error: String) {
        error.truncate(error.floor_char_boundary(MAX_ERROR_LEN));

        let saga = &*self.id;
        let name = self.definition.graph.name_of(step);
        logging::debug!(saga, step = name, error, "saga step attempt failed");

        let failures = self.errors.entry(step).or_default();
        failures.attempts = failures.attempts.saturating_add(1);
        failures.last_error = error;
    }

    pub(super) fn waiting_steps(&self) -> Vec<WaitingStep> {
        let steps = self.definition.graph.steps().zip(self.machine.steps());
        let waiting = steps.filter_map(|(name, state)| match state {
            StepState::Waiting(until) => Some(waiting_step(name, self.started_at, *until)),
            _ => None,
        });
        waiting.collect()
    }

    /// Describes the saga, whose bucket has the name `executor` in idempotency keys.
    pub(super) fn status(&self, executor: &str) -> ActiveSaga {
        let bare = ActiveSaga {
            id: self.id.to_string(),
            is_in_doubt: self.machine.is_in_doubt(),
            idempotency_keys: self.keys_in_doubt(executor),
            ..ActiveSaga::default()
        };
        if let Some(suspension) = &self.suspension {
            return ActiveSaga {
                suspended: Some(suspension.reason.clone()),
                ..bare
            };
        }

        let graph = &self.definition.graph;
        let states = self.machine.steps();
        let stuck = graph.steps().zip(states);
        let stuck = stuck.filter(|(_, state)| **state == StepState::Stuck);

        let errors = self.errors.iter();
        let failing = errors.filter(|(step, _)| states[**step] != StepState::Compensated);
        let failing = failing.map(|(step, failures)| FailedStep {
            step: graph.name_of(*step).to_owned(),
            attempts: failures.attempts,
            error: failures.last_error.clone(),
        });

        ActiveSaga {
            waiting: self.waiting_steps(),
            failing: failing.collect(),
            failed_compensations: stuck.map(|(name, _)| name.to_owned()).collect(),
            is_compensating: self.machine.is_compensating(),
            ..bare
        }
    }

    /// Returns the result of the saga, whose last entry must have been appended.
    pub(super) fn result(&self) -> SagaResult {
        let graph = &self.definition.graph;
        let last = self.definition.steps.len() - 1;
        let has_result = graph.kind_of(last) != Some(StepKind::OptionalSignal);
        let value = self
            .outputs
            .get(&self.definition.names[last])
            .filter(|_| has_result);

        let unit = || codec::encode(1, &()).unwrap_or_default().into();
        match self.machine.outcome() {
            // Without a value, the last step only waits, or an operator has skipped it.
            Some(SagaOutcome::Completed) => {
                Ok(value.map_or_else(unit, |output| output.record.clone()))
            }
            _ => Err(self.aborted.clone().unwrap_or(Aborted::Cancelled)),
        }
    }

    /// Returns whether an operator has skipped the step that would have given the saga its result.
    pub(super) fn lacks_result(&self) -> bool {
        let last = self.machine.steps().last();
        let has_ended = matches!(last, Some(StepState::Completed(_) | StepState::Elapsed));
        self.definition.has_result && !has_ended
    }

    /// Returns what is kept of the saga besides its log.
    pub(super) fn outcome(&self, history_until: WallTime) -> Outcome {
        let signal = |(step, name): (usize, &str)| match self.machine.signal(step) {
            SignalState::Received(_) => Some((name.to_owned(), Some(step))),
            SignalState::TimedOut => Some((name.to_owned(), None)),
            SignalState::Open | SignalState::Closed => None,
        };

        let steps = self.definition.graph.steps().enumerate();
        Outcome {
            result: self.result(),
            signals: steps.filter_map(signal).collect(),
            history_until,
        }
    }
}

fn size_of_writes(writes: &StepWrites) -> usize {
    let writes = writes.lock();
    writes
        .iter()
        .map(|(_, _, value)| value.len() + RECORD_OVERHEAD)
        .sum()
}

/// Turns a panic or a timeout of `call` into an unknown outcome.
async fn guard(
    mut call: BoxFuture<'static, Result<Bytes, StepError>>,
    limit: Duration,
    span: Span,
) -> Result<Bytes, StepError> {
    let call = poll_fn(|cx| {
        let polled = catch_panic(|| span.in_scope(|| call.as_mut().poll(cx)));
        polled.unwrap_or_else(|panic| Poll::Ready(Err(panic.into())))
    });

    let late = |_| attempt_timed_out(limit);
    let result = timeout(limit, call).await.map_err(late).flatten();
    if let Err(error) = &result {
        span.record(
            "otel.status_description",
            logging::escaped(format_args!("{error}")),
        );
    }
    result
}

/// Logs the end of one attempt of a step.
fn log_step(
    sagas: &str,
    saga: &str,
    step: &str,
    handler: Handler,
    result: &Result<Bytes, StepError>,
) {
    let action = handler.name();
    let outcome = match result {
        Ok(_) => "succeeds",
        Err(error) if error.is_refusal() => "is refused",
        Err(_) => "has an unknown outcome",
    };

    logging::trace!(
        target: TARGET,
        sagas,
        saga,
        step,
        action,
        outcome,
        "an attempt of a saga step has ended"
    );
}
