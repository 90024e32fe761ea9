//! Logical clocks, which order events on different nodes.

#[doc(inline)]
pub use greenroom_protocols_core::{
    Causality, ClockSkewError, HybridClock, HybridTime, LamportClock, VectorClock,
};
