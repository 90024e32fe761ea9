//! Messages exchanged between Paxos nodes.

use serde::{Deserialize, Serialize};

/// A proposal number (section 2.2). Each ballot belongs to one node, which uses it only once.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ballot<N> {
    /// The round, starting at 1. It is compared first, so any node can exceed any other's ballot.
    pub round: u64,
    /// The proposer that owns the ballot.
    pub node: N,
}

/// A value proposed in a ballot.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Proposal<N, V> {
    /// The ballot, which is never used for another value.
    pub ballot: Ballot<N>,
    /// The proposed value.
    pub value: V,
}

/// A message between Paxos nodes. The network may drop, duplicate or delay it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Message<N, V> {
    /// A message that does not wait for a journal write.
    Immediate(ImmediateMessage<N, V>),
    /// A message that is sent only after the state it depends on is durable.
    AfterPersist(PersistedMessage<N, V>),
}

/// A message that can be sent without waiting for a journal write.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ImmediateMessage<N, V> {
    /// Asks the acceptor to accept a proposal (phase 2a).
    Accept(Proposal<N, V>),
    /// Rejects a `Prepare` or `Accept`. Contains the higher ballot that the acceptor has promised.
    Nack(Ballot<N>),
    /// Announces the chosen value (section 2.3).
    Chosen(V),
}

/// A message that is sent only after the sender's [`AcceptorState`](super::AcceptorState) is
/// durable.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum PersistedMessage<N, V> {
    /// Asks the acceptor to reject all lower ballots (phase 1a). The sender has persisted the
    /// ballot, so it never starts the same one again.
    Prepare(Ballot<N>),
    /// Promises to reject all lower ballots, and reports the last accepted proposal (phase 1b).
    Promise(Ballot<N>, Option<Proposal<N, V>>),
    /// Confirms that the sender has accepted the proposal with this ballot (phase 2b).
    Accepted(Ballot<N>),
}
