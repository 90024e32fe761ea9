//! [`Outbox`]: what a saga wants done, and what has to wait for the journal.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

/// What a saga writes down. Steps are named by their numbers.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SagaLogRecord<R> {
    /// The step may be done from now on, and has to be undone if the saga is.
    StepStarted(usize),
    /// It is done, with this result.
    StepCompleted(usize, R),
    /// It is not done, or not any more.
    StepCompensated(usize),
    /// It is to be undone, if it is not decided.
    Cancelled,
    /// From now on everything is undone.
    CompensationStarted,
    /// That is the end.
    Finished(SagaOutcome),
}

/// How a saga ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SagaOutcome {
    /// All steps are done.
    Completed,
    /// None is, or none any more.
    Compensated,
}

/// What a saga wants done or known. Each step has one key, however often it is tried: by that its
/// receiver knows it again.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Output<R> {
    /// To write these down together, and to say when they are durable, by this number.
    Persist(u64, Vec<SagaLogRecord<R>>),
    /// To do this step. The answer is [`Input::Answered`](super::Input::Answered).
    Execute(usize),
    /// To ask whether this step is done, and to refuse it for ever if it is not, in one. The answer
    /// is the same.
    ResolveOrReject(usize),
    /// To undo this step. If it was never done, it is refused for ever, and that is as good. The
    /// answer is [`Input::Undone`](super::Input::Undone).
    Compensate(usize),
    /// This step can't be undone: somebody has to look after it, and to
    /// [resume](super::Input::Resume).
    CompensationStuck(usize),
    /// That is the end.
    Finished(SagaOutcome),
}

/// What a saga wants done: in its order, and nothing before all is durable that was written before.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct OutputQueue<R> {
    /// Each with the write that it waits for.
    queue: VecDeque<(u64, Output<R>)>,
    staged: Vec<SagaLogRecord<R>>,
    /// The number of the staged write, and the last one that is durable.
    next_seq: u64,
    persisted_seq: u64,
    is_writing: bool,
}

impl<R> OutputQueue<R> {
    pub(super) const fn new() -> Self {
        Self {
            queue: VecDeque::new(),
            staged: Vec::new(),
            next_seq: 1,
            persisted_seq: 0,
            is_writing: false,
        }
    }

    pub(super) fn write(&mut self, record: SagaLogRecord<R>) {
        self.staged.push(record);
    }

    pub(super) fn emit_after_persist(&mut self, output: Output<R>) {
        let write_seq = self.next_seq - u64::from(self.staged.is_empty());
        self.queue.push_back((write_seq, output));
    }

    pub(super) fn handle_persisted(&mut self, seq: u64) {
        if self.is_writing && seq + 1 == self.next_seq {
            (self.persisted_seq, self.is_writing) = (seq, false);
        }
    }

    pub(super) fn poll(&mut self) -> Option<Output<R>> {
        if self
            .queue
            .front()
            .is_some_and(|(write_seq, _)| *write_seq <= self.persisted_seq)
        {
            return self.queue.pop_front().map(|(_, output)| output);
        }
        if self.is_writing || self.staged.is_empty() {
            return None;
        }
        (self.next_seq, self.is_writing) = (self.next_seq + 1, true);
        let records = std::mem::take(&mut self.staged);
        Some(Output::Persist(self.next_seq - 1, records))
    }
}
