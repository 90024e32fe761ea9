//! [`Active`]: a saga in memory, with its state machine, its log, its attempts and its callers.

mod attempts;
mod doubt;
mod log;
mod status;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use greenroom_machine::Machine;
use greenroom_protocols_core::saga::{Input, Saga, StepState};

pub(super) use self::attempts::{Attempts, Surroundings};
use self::doubt::Wakeups;
pub(super) use self::doubt::{may_be_lost, set_doubt};
pub(super) use self::log::{Log, Records};
pub(super) use self::status::bare_status;
use super::catalog::{Catalog, Resumable};
use super::events::{Caller, Moment};
use super::stored::{Place, Start, StoredSaga};
use super::wire::{Answer, Starter};
use crate::saga::{Aborted, AnyDefinition, Outputs, SagaInput};
use crate::wall_time::WallTime;

/// The memory of a running saga besides its values: its machine, its indexes and an attempt.
const BASE_SIZE: usize = 2 << 10;

pub(super) struct Active {
    pub(super) id: Arc<str>,
    /// The number in its idempotency keys, which is also that of its first run.
    pub(super) number: u64,
    pub(super) definition: Arc<AnyDefinition>,
    pub(super) machine: Saga<Bytes>,
    pub(super) input: SagaInput,
    pub(super) starter: Option<Box<Starter>>,
    pub(super) started_at: WallTime,
    /// The time since `started_at`. Unlike the wall clock, it never decreases.
    pub(super) age: Duration,
    outputs: Outputs,
    /// The outputs at the end of the previous run.
    earlier_outputs: Outputs,
    pub(super) aborted: Option<Aborted>,
    pub(super) suspension: Option<Box<Suspension>>,
    /// Whether a restore had put the saga in doubt when it was created or loaded.
    pub(super) was_in_doubt: bool,
    wakeups: Wakeups,
    pub(super) log: Log,
    pub(super) attempts: Attempts,
    pub(super) waiters: Waiters,
    pub(super) timer: Option<Timer>,
    /// Its [size](Self::size), as the memory budget knows it.
    pub(super) counted_size: usize,
}

/// The callers that wait for a saga in memory.
#[derive(Default)]
pub(super) struct Waiters {
    /// The answers that are sent once all that they reveal is durable.
    pub(super) answers: Vec<(Caller, Answer)>,
    /// The callers that wait until the saga has finished or only waits.
    pub(super) settled: Vec<Caller>,
}

/// When the bucket next calls the machine of a saga.
#[derive(Clone, Copy)]
pub(super) struct Timer {
    pub(super) uptime: Duration,
    /// The age of the saga then.
    pub(super) age: Duration,
}

/// The state of a saga that this release cannot resume.
pub(super) struct Suspension {
    pub(super) reason: String,
    /// The records in the log. The machine also has some that are never stored.
    pub(super) records: Records,
    /// Whether the saga has just been cancelled, so that this release may be able to finish it.
    pub(super) needs_reload: bool,
}

impl Active {
    /// Creates the saga that has `start`, at the beginning of its log.
    pub(super) fn new(
        id: &Arc<str>,
        start: &Start,
        started_at: WallTime,
        definition: Arc<AnyDefinition>,
        input: SagaInput,
        machine: Saga<Bytes>,
    ) -> Box<Self> {
        let outputs = Outputs::default();
        Box::new(Self {
            id: Arc::clone(id),
            number: start.number,
            definition,
            was_in_doubt: machine.is_in_doubt(),
            machine,
            input,
            starter: start.starter.clone(),
            started_at,
            age: Duration::ZERO,
            earlier_outputs: Arc::clone(&outputs),
            outputs,
            aborted: None,
            suspension: None,
            wakeups: Wakeups::default(),
            log: Log::new(start.number),
            attempts: Attempts::default(),
            waiters: Waiters::default(),
            timer: None,
            counted_size: 0,
        })
    }

    /// Restores a saga, if need be as a suspended one. Fails if its log is unusable.
    pub(super) fn restore(
        catalog: &Catalog,
        moment: Moment,
        id: &Arc<str>,
        stored: StoredSaga,
    ) -> Result<Box<Self>, String> {
        let StoredSaga {
            log,
            failures,
            mark,
            ..
        } = stored;
        let (started_at, start) = log
            .first()
            .and_then(|entry| Some((entry.time, entry.start.as_ref()?)))
            .ok_or("its start is missing from the store")?;
        let records: Records = log.iter().flat_map(|entry| entry.records.clone()).collect();

        let stand_in = catalog.stand_ins.get(&start.fingerprint);
        let fallback = stand_in.filter(|stand_in| stand_in.can_finish(&records));
        let prepared = catalog.prepare(id, start, fallback.map(|stand_in| &stand_in.definition));
        let mut suspension = None;
        let Resumable {
            definition,
            input,
            mut plan,
        } = match (prepared, stand_in) {
            (Err(reason), Some(stand_in)) => {
                suspension = Some(Box::new(Suspension {
                    reason,
                    records: records.clone(),
                    needs_reload: false,
                }));
                Resumable::suspended(stand_in, start)
            }
            (prepared, _) => prepared?,
        };

        if start.deadline != definition.config.deadline {
            Arc::make_mut(&mut plan).set_deadline(start.deadline);
        }
        if may_be_lost(moment, start, started_at) {
            set_doubt(&mut plan, moment);
        }

        let times = log.iter().map(|entry| entry.time);
        let age = times.fold(moment.now.wall, WallTime::max).since(started_at);
        let retries = failures
            .iter()
            .filter_map(|(step, failures)| Some((*step, failures.retry?)));
        let machine = Saga::open_with_retries(age, plan, records, retries.collect());

        let mut saga = Self::new(id, start, started_at, definition, input, machine);
        saga.age = age;
        saga.suspension = suspension;
        saga.attempts.restore_failures(failures, &saga.machine);
        for entry in &log {
            saga.append(entry);
        }

        // The start of an attempt is not stored, so the last owner may have made any that was due,
        // unless it has left a mark.
        if saga.is_running() {
            let steps = saga.machine.steps().iter().enumerate();
            let begun = steps.filter(|(step, state)| {
                matches!(state, StepState::Executing(_)) && !mark.contains(step)
            });
            saga.attempts.unknown = begun.map(|(step, _)| step).collect();
        }
        saga.attempts.mark = mark;
        Ok(saga)
    }

    /// Moves the saga's time forward to `now`, and fires the timers that are due.
    pub(super) fn advance(&mut self, now: WallTime) {
        self.age = self.age.max(now.since(self.started_at));

        let next_timeout = self.machine.poll_timeout();
        if next_timeout.is_some_and(|at| at <= self.age) {
            self.machine.handle_timeout(self.age);
        }
    }

    pub(super) fn handle(&mut self, input: Input<Bytes>) {
        self.machine.handle(self.age, input);
    }

    /// Returns the bytes that count toward the memory budget. Each value is there twice: encoded,
    /// and decoded for the steps. A suspended saga counts nothing, because it never makes room.
    pub(super) fn size(&self) -> usize {
        if self.suspension.is_some() {
            return 0;
        }

        let outputs: usize = self
            .outputs
            .values()
            .map(|output| output.record.len())
            .sum();
        BASE_SIZE + 2 * (self.input.record.len() + outputs)
    }

    /// Returns whether its last commit lists the saga as running.
    pub(super) const fn is_running(&self) -> bool {
        matches!(self.log.place, Place::Running(_))
    }

    /// Returns whether the store has all that the saga knows.
    pub(super) fn is_durable(&self) -> bool {
        self.log.unwritten == 0 && self.machine.is_durable()
    }
}
