//! The trait and shared types for sans-I/O protocol state machines.
//!
//! A protocol implements [`Machine`]: it receives inputs along with the current time, and produces
//! outputs. It reads no clock, has no source of randomness of its own and performs no I/O, so the
//! same code runs in an actor, in a simulator and under a model checker.
//!
//! [`Timers`] tracks the deadlines of a state machine. [`NodeName`] identifies a node, and
//! [`NodeGeneration`] identifies one run of it.

#![forbid(unsafe_code)]

mod generation;
mod machine;
mod name;
#[cfg(feature = "rng")]
mod rng;
mod timers;

pub use generation::NodeGeneration;
pub use machine::Machine;
pub use name::{InvalidNodeName, NodeName};
#[cfg(feature = "rng")]
pub use rng::SeededRng;
pub use timers::Timers;
