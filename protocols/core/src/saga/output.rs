//! Saga outputs and log records, and the queue that holds outputs until the log is durable.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A record in the log of a saga. Steps are identified by index.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SagaLogRecord<R> {
    /// The step may execute from now on, and must be compensated if the saga aborts.
    StepStarted(usize),
    /// The step completed with this result.
    StepCompleted(usize, R),
    /// The step was refused or has been compensated.
    StepCompensated(usize),
    /// The saga compensates, unless its pivot turns out to have completed.
    AbortRequested(AbortCause),
    /// The saga started to compensate all of its steps.
    CompensationStarted,
    /// The saga finished with this outcome.
    Finished(SagaOutcome),
    /// The step waits until this time, which is measured from the start of the saga.
    WaitStarted(usize, Duration),
    /// The step's signal arrived with this value, possibly before the step had started.
    Signaled(usize, R),
    /// The step's time has passed without a signal.
    WaitElapsed(usize),
    /// The saga is no longer [in doubt](super::Saga::is_in_doubt) in the cluster with this ID. The
    /// next restore puts it in doubt again.
    DoubtCleared(u8),
}

/// The reason why a saga compensates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum AbortCause {
    /// The receiver refused the step.
    Refused(usize),
    /// The signal of the step did not arrive in time.
    TimedOut(usize),
    /// The outcome of the step was still unknown after its last attempt.
    Exhausted(usize),
    /// The saga's deadline passed.
    Deadline,
    /// The saga was [cancelled](super::Input::Cancel).
    Cancelled,
}

/// The final outcome of a saga.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SagaOutcome {
    /// All steps completed.
    Completed,
    /// Every step was compensated or never took effect.
    Compensated,
}

/// An output of [`Saga`](super::Saga). All attempts of a step use the same idempotency key, which
/// lets the receiver deduplicate them.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Output<R> {
    /// Persist these records atomically, then report the sequence number with
    /// [`Input::Persisted`](super::Input::Persisted).
    Persist(u64, Vec<SagaLogRecord<R>>),
    /// Execute the step, and report the outcome with
    /// [`Input::StepFinished`](super::Input::StepFinished).
    Execute(usize),
    /// Ask the receiver to atomically return the step's result or, if it has not executed the step,
    /// refuse it permanently. Report the outcome with
    /// [`Input::StepFinished`](super::Input::StepFinished).
    ResolveOrReject(usize),
    /// Compensate the step. If the step never executed, the receiver refuses it permanently, which
    /// counts as success. Report the outcome with
    /// [`Input::CompensationFinished`](super::Input::CompensationFinished).
    Compensate(usize),
    /// The step's compensation exhausted its retries. An operator must fix the cause and
    /// [resume](super::Input::Resume) the saga.
    CompensationStuck(usize),
    /// The saga finished with this outcome.
    Finished(SagaOutcome),
}

/// A FIFO queue that releases each output once all records written before it are durable.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct OutputQueue<R> {
    /// The pending outputs, each with the sequence number of the log write that must become durable
    /// before it is released.
    queue: VecDeque<(u64, Output<R>)>,
    staged: Vec<SagaLogRecord<R>>,
    /// Whether the staged records are written as soon as possible, instead of waiting for more.
    is_due: bool,
    /// The sequence number that the staged records will be written with.
    next_seq: u64,
    persisted_seq: u64,
    is_writing: bool,
}

impl<R> OutputQueue<R> {
    pub(super) const fn new() -> Self {
        Self {
            queue: VecDeque::new(),
            staged: Vec::new(),
            is_due: false,
            next_seq: 1,
            persisted_seq: 0,
            is_writing: false,
        }
    }

    pub(super) fn write(&mut self, record: SagaLogRecord<R>) {
        self.write_deferred(record);
        self.flush();
    }

    /// Stages `record` until the next [`write`](Self::write), output or [`flush`](Self::flush).
    pub(super) fn write_deferred(&mut self, record: SagaLogRecord<R>) {
        self.staged.push(record);
    }

    pub(super) const fn has_deferred(&self) -> bool {
        !self.staged.is_empty() && !self.is_due
    }

    pub(super) const fn is_durable(&self) -> bool {
        self.staged.is_empty() && !self.is_writing
    }

    pub(super) const fn flush(&mut self) {
        self.is_due = !self.staged.is_empty();
    }

    pub(super) fn emit_after_persist(&mut self, output: Output<R>) {
        // Wait for the staged records, or for the last write if there are none.
        let write_seq = if self.staged.is_empty() {
            self.next_seq - 1
        } else {
            self.next_seq
        };
        self.queue.push_back((write_seq, output));
        self.flush();
    }

    pub(super) fn handle_persisted(&mut self, seq: u64) {
        if self.is_writing && seq + 1 == self.next_seq {
            self.persisted_seq = seq;
            self.is_writing = false;
        }
    }

    pub(super) fn poll(&mut self) -> Option<Output<R>> {
        let is_released = |(write_seq, _): &mut (u64, _)| *write_seq <= self.persisted_seq;
        if let Some((_, output)) = self.queue.pop_front_if(is_released) {
            return Some(output);
        }

        if self.is_writing || !self.is_due {
            return None;
        }

        let seq = self.next_seq;
        self.next_seq += 1;
        self.is_writing = true;
        self.is_due = false;

        let records = std::mem::take(&mut self.staged);
        Some(Output::Persist(seq, records))
    }
}
