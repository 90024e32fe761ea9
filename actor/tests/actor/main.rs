//! Integration tests of the actor runtime.
//!
//! Tests that install an allocator, a panic hook or a tracing subscriber have their own binaries.

mod around;
mod cluster;
mod determinism;
mod entities;
mod escalation;
mod fairness;
mod groups;
mod guarded;
mod kit;
mod lifecycle;
mod macros;
mod message_fate;
mod pools;
mod random_ops;
mod soak;
mod stage;
mod supervision;
mod verbs;
