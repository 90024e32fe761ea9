//! [`PendingRequests`]: the client requests that a replica has not answered yet.

use std::collections::{BTreeMap, VecDeque};

use greenroom::Reply;

use crate::replicated_log::any_state::{AnyState, AnyValue};
use crate::replicated_log::error::ProposeError;

/// The reply channel of a proposed command.
pub(super) type ProposeReply = Reply<Result<AnyValue, ProposeError>>;

/// A callback that receives the state machine, or the error that prevented the read.
pub(super) type ReadCallback = Box<dyn FnOnce(Result<&dyn AnyState, ProposeError>) + Send>;

/// A request that waits for a result from Raft.
pub(super) enum PendingRequest {
    /// A command that waits to be applied.
    Propose(ProposeReply),
    /// A local linearizable read.
    Read(ReadCallback),
    /// A follower's request for the read index.
    ReadIndex(Reply<Result<u64, ProposeError>>),
    /// A membership change that waits to be committed.
    ChangeMembership(Reply<Result<(), ProposeError>>),
}

/// The pending requests, keyed by the sequential IDs that are passed to the Raft core.
pub(crate) struct PendingRequests {
    /// The ID of the first pending request in `queue`. The following slots have consecutive IDs.
    first_id: u64,
    /// The client requests that wait for Raft, in ID order; `None` once completed. A queue is used
    /// because most of them complete in arrival order.
    queue: VecDeque<Option<PendingRequest>>,
    /// The reads that wait for each log index to be applied.
    reads_by_index: BTreeMap<u64, Vec<ReadCallback>>,
}

impl PendingRequest {
    pub(super) fn reject(self, error: ProposeError) {
        let is_read = matches!(self, Self::Read(_) | Self::ReadIndex(_));
        let error = match error {
            // A read has no effect, so it is safe to retry.
            ProposeError::Unknown if is_read => ProposeError::NoLeader,
            error => error,
        };

        match self {
            Self::Propose(reply) => reply.send(Err(error)),
            Self::Read(read) => read(Err(error)),
            Self::ReadIndex(reply) => reply.send(Err(error)),
            Self::ChangeMembership(reply) => reply.send(Err(error)),
        }
    }
}

impl PendingRequests {
    pub(crate) const fn new() -> Self {
        Self {
            first_id: 0,
            queue: VecDeque::new(),
            reads_by_index: BTreeMap::new(),
        }
    }

    /// Registers a client request that waits for Raft, and returns the ID that identifies its
    /// result.
    pub(super) fn add(&mut self, request: PendingRequest) -> u64 {
        self.queue.push_back(Some(request));
        self.first_id + self.queue.len() as u64 - 1
    }

    pub(super) fn take(&mut self, id: u64) -> Option<PendingRequest> {
        let offset = usize::try_from(id.checked_sub(self.first_id)?).ok()?;
        let request = self.queue.get_mut(offset)?.take();

        while let Some(None) = self.queue.front() {
            self.queue.pop_front();
            self.first_id += 1;
        }

        request
    }

    /// Defers `read` until the entry at `index` is applied.
    pub(super) fn read_when_applied(&mut self, index: u64, read: ReadCallback) {
        self.reads_by_index.entry(index).or_default().push(read);
    }

    /// Returns the lowest index for whose entry a read waits.
    pub(super) fn first_awaited_index(&self) -> Option<u64> {
        self.reads_by_index.keys().next().copied()
    }

    /// Fails the reads that wait for an entry to be applied.
    pub(super) fn reject_waiting_reads(&mut self, error: &ProposeError) {
        for read in std::mem::take(&mut self.reads_by_index)
            .into_values()
            .flatten()
        {
            read(Err(error.clone()));
        }
    }

    /// Fails the requests with these IDs, whose outcome this replica will not learn.
    pub(super) fn abandon(&mut self, ids: impl IntoIterator<Item = u64>) {
        for id in ids {
            if let Some(request) = self.take(id) {
                request.reject(ProposeError::Unknown);
            }
        }
    }

    /// Runs the reads that were waiting for entries up to `index`.
    pub(super) fn on_applied(&mut self, index: u64, state_machine: &dyn AnyState) {
        while let Some(first) = self.reads_by_index.first_entry()
            && *first.key() <= index
        {
            for read in first.remove() {
                read(Ok(state_machine));
            }
        }
    }
}
