//! What goes wrong: faults as data, schedules of them, and how they are drawn and shrunk.

mod fault;
mod inject;
mod sampler;
mod schedule;
mod shrink;

pub use fault::Fault;
pub use sampler::{FaultMix, FaultSampler};
pub use schedule::{Schedule, ScheduledFault};
pub(crate) use shrink::shrink;
