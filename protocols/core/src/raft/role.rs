//! The roles of a Raft replica.

use std::collections::BTreeSet;

use super::id::ReplicaId;
use super::leader_state::LeaderState;

/// The current role of a replica (thesis, 3.3).
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Role {
    /// Following a leader, or waiting for one.
    Follower,
    /// Running a pre-vote (thesis, 9.6). Contains the replicas that have granted it.
    PreCandidate(BTreeSet<ReplicaId>),
    /// Running an election.
    Candidate {
        /// The sequence number of the write that persists the candidate's own vote.
        vote_seq: u64,
        /// The replicas that have granted their vote.
        votes: BTreeSet<ReplicaId>,
    },
    /// Acting as the leader of the current term.
    Leader(Box<LeaderState>),
    /// Stopped permanently after a fatal error.
    Halted,
}
