//! Single-decree Paxos: consensus on one value, as described in Lamport's "Paxos Made Simple"
//! (2001). Section numbers in this module refer to that paper.
//!
#![doc = include_str!("../../../../docs/internals/paxos.md")]

mod acceptor_state;
mod machine;
mod message;
mod output_queue;
mod proposer_state;
mod register;
mod register_types;

pub use acceptor_state::AcceptorState;
pub use machine::{Input, Output, Paxos};
pub use message::{Ballot, ImmediateMessage, Message, PersistedMessage, Proposal};
pub use register::Register;
pub use register_types::{
    AcceptorId, Acceptors, Packet, RegisterInput, RegisterOutput, RegisterState,
};

#[cfg(test)]
mod tests;
