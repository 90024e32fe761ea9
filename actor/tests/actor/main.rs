//! Integration tests of the actor runtime.
//!
//! Tests that install an allocator, a panic hook or a tracing subscriber have their own binaries.

// The code that `#[actor]` generates refers to `::greenroom`.
extern crate greenroom_actor as greenroom;

mod cluster;
mod context;
mod delivery;
mod determinism;
mod discovery;
mod escalation;
mod fairness;
mod guarded;
mod keyed;
mod lifecycle;
mod log_lines;
mod macros;
mod moves;
mod pools;
mod random_ops;
#[cfg(target_os = "linux")]
mod slow_link;
mod soak;
mod supervision;
mod support;
mod tell_ask;
mod testkit;
