//! Durable timers.
//!
#![doc = include_str!("../../docs/timers.md")]

mod clock;
mod delivery;
mod handle;
mod table;

pub use delivery::Tick;
pub use handle::{DurableTimers, Schedule, TimerError, TimerInfo};
pub(crate) use table::TimerTable;
