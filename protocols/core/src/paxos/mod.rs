//! One value that several nodes agree on, for ever: Paxos, as in Lamport's "Paxos Made Simple"
//! (2001), whose sections the rules here name.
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
