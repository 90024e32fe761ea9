//! Takes the states of sharded actors to the next owner of their shard, and reports their loss.
//!
//! # Design
//!
//! An instance that stops for a move leaves its state in the `custody` of its shard. The next
//! instance takes it from there, which is on the same node if the actor resumes before the shard
//! has moved. A state is only ever moved, never copied, so it is applied at most once.
//!
//! The next owner fetches the states (`arrival`), and holds the shard's messages until it has them
//! or has given up. It is the one to ask, because only it can know when to stop waiting. Each state
//! is a reply of its own, so it can contain references, and is lost alone if it cannot be sent.
//!
//! A node can miss an epoch, so neither owner is sure to know the other. The former owner therefore
//! keeps the states only for the first later epoch of which it learns, and only while its lease
//! lasts. A new owner starts without them only after it has asked each live node, or has waited for
//! longer than a lease. By then, whoever has them has learned of that epoch or lost its lease, so
//! they cannot reach a later owner and replace newer ones.
//!
//! Losses go into a log (`loss_log`) that moves with the shard. A node with `watchers` polls the
//! owner for it, and so catches up after a partition.

mod arrival;
mod custody;
mod endpoint;
#[cfg(all(test, not(greenroom_loom)))]
mod golden_tests;
mod loss_log;
mod protocol;
mod state_type;
mod watchers;

pub(super) use custody::States;
pub(super) use state_type::StateType;
pub(super) use watchers::StateWatchers;
