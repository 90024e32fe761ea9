//! [`PendingRequests`]: who waits for something that a replica does.

use std::collections::{BTreeMap, VecDeque};

use greenroom::Reply;

use super::error::ProposeError;
use super::state_machine::StateMachine;

/// Where the answer to a command goes.
pub(super) type ProposeReply<A> = Reply<Result<<A as StateMachine>::Response, ProposeError>>;

/// Looks at an application, or is told why that can't be.
pub(super) type ReadCallback<A> = Box<dyn FnOnce(Result<&A, ProposeError>) + Send>;

/// Somebody who waits.
pub(super) enum PendingRequest<A: StateMachine> {
    /// For what came of a command.
    Propose(ProposeReply<A>),
    /// To see what was there when it asked.
    Read(ReadCallback<A>),
    /// For the index up to which a reader at another replica has to see all.
    ReadIndex(Reply<Result<u64, ProposeError>>),
    /// For members to be others.
    ChangeMembership(Reply<Result<(), ProposeError>>),
}

/// Who waits for something, by the numbers that the replica knows them by.
pub(super) struct PendingRequests<A: StateMachine> {
    /// The number of the first one in the queue.
    first_id: u64,
    /// Most are served in the order in which they have come.
    queue: VecDeque<Option<PendingRequest<A>>>,
    /// Readers who wait until the entry of this index is applied.
    reads_by_index: BTreeMap<u64, Vec<ReadCallback<A>>>,
}

impl<A: StateMachine> PendingRequest<A> {
    pub(super) fn reject(self, error: ProposeError) {
        let is_read = matches!(self, Self::Read(_) | Self::ReadIndex(_));
        let error = match error {
            // Who only reads can try again.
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

impl<A: StateMachine> PendingRequests<A> {
    pub(super) const fn new() -> Self {
        Self {
            first_id: 0,
            queue: VecDeque::new(),
            reads_by_index: BTreeMap::new(),
        }
    }

    /// Gives a number to somebody who waits.
    pub(super) fn add(&mut self, request: PendingRequest<A>) -> u64 {
        self.queue.push_back(Some(request));
        self.first_id + self.queue.len() as u64 - 1
    }

    pub(super) fn take(&mut self, id: u64) -> Option<PendingRequest<A>> {
        let offset = usize::try_from(id.checked_sub(self.first_id)?).ok()?;
        let request = self.queue.get_mut(offset)?.take();
        while let Some(None) = self.queue.front() {
            self.queue.pop_front();
            self.first_id += 1;
        }
        request
    }

    /// Lets somebody look once the entry of this index is applied.
    pub(super) fn read_when_applied(&mut self, index: u64, read: ReadCallback<A>) {
        self.reads_by_index.entry(index).or_default().push(read);
    }

    /// All up to this index is applied: who waited for that may look.
    pub(super) fn on_applied(&mut self, index: u64, state_machine: &A) {
        while let Some(first) = self.reads_by_index.first_entry()
            && *first.key() <= index
        {
            let reads = first.remove();
            reads.into_iter().for_each(|read| read(Ok(state_machine)));
        }
    }
}
