//! Single-decree Paxos: consensus on one value, as described in Lamport's "Paxos Made Simple"
//! (2001). Section numbers in this module refer to that paper.
//!
#![doc = include_str!("../../docs/paxos.md")]

mod machine;
mod message;
mod output;
mod proposer;
mod storage;

pub use machine::{Input, Output, Paxos};
pub use message::{Ballot, ImmediateMessage, Message, PersistedMessage, Proposal};
pub use storage::AcceptorState;

#[cfg(test)]
mod tests;
