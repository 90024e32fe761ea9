//! The contract of protocol machines, and what all of them share.
//!
//! A protocol is a [`Machine`]: state, and a step that is told the time and what came in. It has no
//! clock, no chance of its own and no I/O, so the same code runs behind an actor, in a simulator
//! and under a model checker. [`Timers`] keeps its deadlines; [`NodeName`] and [`NodeGeneration`] say
//! which node is meant, and which of its lives.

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
