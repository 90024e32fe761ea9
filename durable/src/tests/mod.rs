//! Seeded tests of one node on a store with faults, each against a model.
//!
//! The entities log what they handle, and a model replays those logs. The state that does no I/O
//! has tests of its own, in `shard/tests.rs`, `delivery/tests.rs` and `task/tests.rs`.

mod cursors;
pub(crate) mod faulty_store;
mod messages;
mod node;
mod recorder;
mod tasks;
#[allow(dead_code, reason = "shared with another test target")]
pub(crate) mod test_store;
mod timers;
mod worker;
mod writes;
