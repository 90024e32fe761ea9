//! Code shared by the benchmarks: a two-thread runtime, a counting actor, the clock, memory
//! readings and result verification.

#[cfg(feature = "cases")]
pub mod cases;
mod check;
pub mod clock;
mod counter;
pub mod rss;
#[cfg(feature = "tls")]
pub mod tls;
mod workers;

pub use check::{BoxError, check_eq};
pub use counter::{Count, Counter, CounterMsg};
pub use workers::BenchRuntime;
