//! Logical clocks.

mod hybrid;
mod lamport;
mod vector;

pub use hybrid::{ClockSkewError, HybridClock, HybridTime};
pub use lamport::LamportClock;
pub use vector::{Causality, VectorClock};
