//! Durable timers.
//!
#![doc = include_str!("../../docs/timers.md")]

mod clock;
mod delivery;
mod handle;
mod table;

pub(crate) use delivery::Delivery;
pub use delivery::Tick;
#[cfg(any(feature = "axum", feature = "metrics"))]
pub(crate) use handle::TimerTotals;
pub use handle::{DurableTimers, Schedule, TimerError, TimerInfo};
pub(crate) use table::TimerTable;
