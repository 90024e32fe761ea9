//! [`Leader`]: what a leader keeps in mind about the others, and about who waits for it.

use std::collections::{BTreeMap, VecDeque};

use super::id::ReplicaId;
use super::progress::Progress;

/// What a leader keeps in mind.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct LeaderState {
    /// All others that keep the log.
    pub(super) peers: BTreeMap<ReplicaId, Progress>,
    /// The index of its first entry. What is committed by then, it knows to be.
    pub(super) term_start_index: u64,
    /// Whether nobody here knows what the log has come to: that stays so as long as it leads.
    pub(super) lacks_state_machine: bool,
    /// The last round of heartbeats that was sent, and the last that a majority has heard.
    pub(super) heartbeat_round: u64,
    pub(super) confirmed_round: u64,
    pub(super) proposals: PendingProposals,
    pub(super) reads: PendingReads,
    /// Who waits for the members to change.
    pub(super) pending_change: Option<u64>,
    pub(super) transfer: Option<LeaderTransfer>,
    /// How often it has told somebody to take over.
    pub(super) transfer_seq: u64,
    /// From this round of heartbeats on a lease can be had.
    pub(super) first_lease_round: u64,
}

/// Somebody is to take over.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct LeaderTransfer {
    pub(super) to: ReplicaId,
    /// Whether it was told to.
    pub(super) timeout_now_sent: bool,
}

impl LeaderState {
    /// One that begins with this index.
    pub(super) fn new(term_start_index: u64, lacks_state_machine: bool) -> Self {
        Self {
            peers: BTreeMap::new(),
            term_start_index,
            lacks_state_machine,
            heartbeat_round: 0,
            confirmed_round: 0,
            proposals: PendingProposals::default(),
            reads: PendingReads::default(),
            pending_change: None,
            transfer: None,
            transfer_seq: 0,
            first_lease_round: 0,
        }
    }

    /// The ids of all who wait for something.
    pub(super) fn pending_request_ids(&self) -> Vec<u64> {
        let proposals = self.proposals.queue.iter().map(|proposal| proposal.id);
        let reads = self.reads.0.iter().map(|read| read.id);
        proposals.chain(reads).chain(self.pending_change).collect()
    }

    /// Whether a lease can rest on this round of heartbeats.
    pub(super) fn can_extend_lease(&self, round: u64) -> bool {
        let is_transferring = self
            .transfer
            .as_ref()
            .is_some_and(|transfer| transfer.timeout_now_sent);
        round >= self.first_lease_round && !is_transferring
    }
}

/// Who waits for a command to be committed.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct PendingProposals {
    queue: VecDeque<PendingProposal>,
    /// How many bytes they have.
    pub(super) uncommitted_size: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct PendingProposal {
    index: u64,
    id: u64,
    size: usize,
}

/// Who waits to read.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct PendingReads(VecDeque<PendingRead>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct PendingRead {
    id: u64,
    /// The round of heartbeats that has to be heard, or none any more.
    round: Option<u64>,
    /// What was committed when it came: that has to be applied.
    read_index: u64,
}

impl PendingProposals {
    pub(super) fn push(&mut self, index: u64, id: u64, size: usize) {
        self.queue.push_back(PendingProposal { index, id, size });
        self.uncommitted_size += size;
    }

    /// All up to this index is committed: the indices and ids of those that are.
    pub(super) fn take_committed(&mut self, commit_index: u64) -> Vec<(u64, u64)> {
        let count = self
            .queue
            .partition_point(|proposal| proposal.index <= commit_index);
        let committed = self.queue.drain(..count);
        let committed = committed.map(|proposal| {
            self.uncommitted_size -= proposal.size;
            (proposal.index, proposal.id)
        });
        committed.collect()
    }
}

impl PendingReads {
    /// Adds one that waits for this round of heartbeats, if for any, and for this index.
    pub(super) fn push(&mut self, id: u64, round: Option<u64>, read_index: u64) {
        self.0.push_back(PendingRead {
            id,
            round,
            read_index,
        });
    }

    /// The last round that somebody waits for.
    pub(super) fn last_awaited_round(&self) -> Option<u64> {
        self.0.iter().rev().find_map(|read| read.round)
    }

    /// A majority has heard this round.
    pub(super) fn confirm_round(&mut self, round: u64) {
        for read in &mut self.0 {
            read.round = read.round.filter(|awaited| *awaited > round);
        }
    }

    /// Those that wait for nothing any more, with all up to this index applied.
    pub(super) fn take_ready(&mut self, applied_index: u64) -> Vec<u64> {
        let is_ready =
            |read: &PendingRead| read.round.is_none() && read.read_index <= applied_index;
        let count = self.0.iter().take_while(|read| is_ready(read)).count();
        self.0.drain(..count).map(|read| read.id).collect()
    }
}
