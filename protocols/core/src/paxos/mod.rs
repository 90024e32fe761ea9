//! Single-decree Paxos: consensus on one value, as described in Lamport's "Paxos Made Simple"
//! (2001). Section numbers in this module refer to that paper.
//!
//! Any node may propose a value. At most one value is chosen, and the choice is final. [`Paxos`] is
//! one node, which is a proposer, an acceptor and a learner. Its driver passes in each [`Input`]
//! and executes each [`Output`]. A [`Register`] also persists the chosen value, and keeps a node
//! that has lost its journal from voting.
//!
//! # Examples
//!
//! ```
//! use std::time::Duration;
//!
//! use greenroom_machine::Machine;
//! use greenroom_protocols_core::paxos::{Input, Output, Paxos};
//!
//! fn propose(node: &mut Paxos<u32, &'static str>, now: Duration) {
//!     node.handle(now, Input::Propose("blue"));
//!
//!     while let Some(output) = node.poll_output() {
//!         match output {
//!             Output::Send(to, message) => { /* Send the message. */ }
//!             Output::Persist(state) => { /* Write it, and then pass in `Input::Persisted`. */ }
//!             Output::Chosen(value) => println!("the value is {value}"),
//!         }
//!     }
//! }
//! ```
//!
//! The guide is `docs/machines.md#paxos-state-machine` in the repository. It has a complete driver.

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
