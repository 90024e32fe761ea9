//! Fault injection: fault types, and the sampling and shrinking of fault schedules.

mod fault;
mod inject;
mod sampler;
mod schedule;
mod shrink;

pub use fault::Fault;
pub use sampler::{FaultMix, FaultSampler};
pub use schedule::{Schedule, ScheduledFault};
pub use shrink::shrink;
