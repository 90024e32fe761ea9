//! Bulkhead: limits the number of concurrent calls, with an optional bounded priority queue.
//!
#![doc = include_str!("../../../docs/resilience/bulkhead.md")]

mod acquire;
mod config;
mod semaphore;
mod state_machine;
mod wait_queue;
mod waiter;

pub use acquire::{Acquire, BulkheadPermit};
pub use config::{BulkheadConfig, HIGHEST_PRIORITY, MAX_QUEUE_LEN};
pub(crate) use semaphore::Admission;
pub use semaphore::{AcquireError, Bulkhead, Occupancy};
pub(crate) use state_machine::RawPermit;
pub(crate) use waiter::Waiter;

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
