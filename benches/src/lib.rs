//! What the criterion benches share with each other and, in part, with `compare`: two worker
//! threads, an actor that counts, the clock, the resident set, the check of a result, and charts.

#[cfg(feature = "transactions")]
pub mod cases;
mod check;
pub mod clock;
mod counter;
pub mod rss;
pub mod svg;
mod workers;

pub use check::{BoxError, check_eq};
pub use counter::{Count, Counter, CounterMsg};
pub use workers::BenchRuntime;
