//! The leader's volatile state: follower progress and pending requests.

use std::collections::{BTreeMap, VecDeque};

use super::follower_progress::Progress;
use super::id::ReplicaId;
use super::slow_disk::DiskMonitor;

/// The volatile state of a leader for one term.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct LeaderState {
    /// The replication progress of every other member.
    pub(super) peers: BTreeMap<ReplicaId, Progress>,
    /// The index of this term's first entry. Once it commits, the leader's commit index covers
    /// everything that earlier leaders committed.
    pub(super) term_start_index: u64,
    /// The last heartbeat round sent.
    pub(super) heartbeat_round: u64,
    /// The last heartbeat round that a quorum has acknowledged.
    pub(super) confirmed_round: u64,
    /// The last index of the latest batch of entries for the followers.
    pub(super) batch_end: u64,
    pub(super) disk: DiskMonitor,
    pub(super) proposals: PendingProposals,
    pub(super) reads: PendingReads,
    /// The request ID of the membership change in progress.
    pub(super) pending_change: Option<u64>,
    pub(super) transfer: Option<LeaderTransfer>,
    /// The number of `TimeoutNow` messages sent in this term.
    pub(super) transfer_seq: u64,
    /// The first heartbeat round that may extend the leader lease. Advanced when a leadership
    /// transfer is aborted.
    pub(super) first_lease_round: u64,
}

/// A leadership transfer in progress.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct LeaderTransfer {
    pub(super) to: ReplicaId,
    pub(super) timeout_now_sent: bool,
}

impl LeaderState {
    /// Creates the state for a term whose first entry is at `term_start_index`.
    pub(super) fn new(term_start_index: u64) -> Self {
        Self {
            peers: BTreeMap::new(),
            term_start_index,
            heartbeat_round: 0,
            confirmed_round: 0,
            batch_end: 0,
            disk: DiskMonitor::default(),
            proposals: PendingProposals::default(),
            reads: PendingReads::default(),
            pending_change: None,
            transfer: None,
            transfer_seq: 0,
            first_lease_round: 0,
        }
    }

    /// Returns the IDs of all pending proposals, reads and membership changes.
    pub(super) fn pending_request_ids(&self) -> Vec<u64> {
        let proposals = self.proposals.queue.iter().map(|proposal| proposal.id);
        let reads = self.reads.0.iter().map(|read| read.id);
        proposals.chain(reads).chain(self.pending_change).collect()
    }

    /// Returns whether a quorum's acknowledgment of heartbeat `round` may extend the lease.
    pub(super) fn can_extend_lease(&self, round: u64) -> bool {
        let is_transferring = self
            .transfer
            .as_ref()
            .is_some_and(|transfer| transfer.timeout_now_sent);
        round >= self.first_lease_round && !is_transferring
    }
}

/// The proposals that are waiting to be committed, in log order.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct PendingProposals {
    queue: VecDeque<PendingProposal>,
    /// The total size of the pending proposals, in bytes.
    pub(super) uncommitted_size: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct PendingProposal {
    index: u64,
    id: u64,
    size: usize,
}

/// The reads that are waiting for leadership confirmation or for their read index to be applied.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct PendingReads(VecDeque<PendingRead>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct PendingRead {
    id: u64,
    /// The heartbeat round that a quorum must acknowledge, or `None` if leadership is confirmed.
    round: Option<u64>,
    /// The commit index when the read arrived. It must be applied before the read is served.
    read_index: u64,
}

impl PendingProposals {
    pub(super) fn push(&mut self, index: u64, id: u64, size: usize) {
        debug_assert!(index > self.last_index(), "proposals must be in log order");

        self.queue.push_back(PendingProposal { index, id, size });
        self.uncommitted_size += size;
    }

    /// Returns the index of the last proposal, or 0.
    pub(super) fn last_index(&self) -> u64 {
        self.queue.back().map_or(0, |proposal| proposal.index)
    }

    /// Removes the proposals up to `commit_index` and returns them as `(index, request ID)` pairs.
    pub(super) fn take_committed(&mut self, commit_index: u64) -> Vec<(u64, u64)> {
        let count = self
            .queue
            .partition_point(|proposal| proposal.index <= commit_index);

        let mut committed = Vec::with_capacity(count);
        for proposal in self.queue.drain(..count) {
            self.uncommitted_size -= proposal.size;
            committed.push((proposal.index, proposal.id));
        }

        committed
    }
}

impl PendingReads {
    /// Queues a read that waits for heartbeat `round`, if given, and for `read_index` to be
    /// applied.
    pub(super) fn push(&mut self, id: u64, round: Option<u64>, read_index: u64) {
        self.0.push_back(PendingRead {
            id,
            round,
            read_index,
        });
    }

    /// Returns the latest heartbeat round that a read is waiting for.
    pub(super) fn last_awaited_round(&self) -> Option<u64> {
        self.0.iter().rev().find_map(|read| read.round)
    }

    /// Confirms leadership for the reads that wait for `round` or an earlier one.
    pub(super) fn confirm_round(&mut self, round: u64) {
        for read in &mut self.0 {
            read.round = read.round.filter(|awaited| *awaited > round);
        }
    }

    /// Removes the reads that can be served at `applied_index` and returns their request IDs.
    pub(super) fn take_ready(&mut self, applied_index: u64) -> Vec<u64> {
        let is_ready =
            |read: &PendingRead| read.round.is_none() && read.read_index <= applied_index;
        let count = self.0.iter().take_while(|read| is_ready(read)).count();
        self.0.drain(..count).map(|read| read.id).collect()
    }
}
