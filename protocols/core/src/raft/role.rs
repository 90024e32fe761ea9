//! [`Role`]: what a replica does at the moment.

use std::collections::BTreeSet;

use super::id::ReplicaId;
use super::leader_state::LeaderState;

/// What a replica does at the moment (thesis, 3.3).
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Role {
    /// It follows a leader, or waits for one.
    Follower,
    /// It asks who would vote for it, and these would (thesis, 9.6).
    PreCandidate(BTreeSet<ReplicaId>),
    /// It wants to be leader.
    Candidate {
        /// The write with its vote for itself.
        vote_seq: u64,
        /// Who has voted for it.
        votes: BTreeSet<ReplicaId>,
    },
    /// It leads.
    Leader(Box<LeaderState>),
    /// It has stopped for ever.
    Halted,
}
