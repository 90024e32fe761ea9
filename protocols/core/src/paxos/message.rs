//! [`Message`]: what one node says to another.

use serde::{Deserialize, Serialize};

/// The number of a proposal (2.2). Each node has its own ones, and uses each of them once.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ballot<N> {
    /// Counts, from 1. It comes first, so that each node can go past each other.
    pub round: u64,
    /// Whose it is.
    pub node: N,
}

/// A value that somebody wants to be chosen.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Proposal<N, V> {
    /// Its number, which no other value has.
    pub ballot: Ballot<N>,
    /// The value.
    pub value: V,
}

/// What one node says to another. It may be lost, come twice, or come late.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Message<N, V> {
    /// Something that the sender may forget.
    Immediate(ImmediateMessage<N, V>),
    /// Something that the sender has to remember. It leaves the machine once it is in the journal.
    AfterPersist(PersistedMessage<N, V>),
}

/// What a node may say at any time.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ImmediateMessage<N, V> {
    /// Accept this (phase 2a).
    Accept(Proposal<N, V>),
    /// I don't listen to your ballot any more, but to this one.
    Nack(Ballot<N>),
    /// This value is chosen (2.3).
    Chosen(V),
}

/// What a node has to remember, and so may say only once it is in its journal.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum PersistedMessage<N, V> {
    /// I begin this ballot, and never will again. Listen to none before it (phase 1a).
    Prepare(Ballot<N>),
    /// I listen to none before this ballot, and this is what I have accepted last (phase 1b).
    Promise(Ballot<N>, Option<Proposal<N, V>>),
    /// I have accepted what was proposed in this ballot (phase 2b).
    Accepted(Ballot<N>),
}
