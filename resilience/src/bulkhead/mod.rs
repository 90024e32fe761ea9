//! Bulkhead: limits the number of concurrent calls, with an optional bounded priority queue.
//!
//! With a bulkhead, a slow dependency can block only a bounded number of callers. Each call holds a
//! [`BulkheadPermit`]. If none is free, the caller is rejected or waits in the queue.
//! [`BulkheadConfig`] sets the limits, and [`Bulkhead`] enforces them, in a pipeline or on its own.
//! The pattern comes from Nygard, *Release It!* (2007).
//!
//! # Examples
//!
//! ```
//! use std::time::Duration;
//!
//! use greenroom_resilience::{BulkheadConfig, Pipeline};
//!
//! // Run 20 calls at a time, and let 8 more wait for up to 50 ms.
//! let bulkhead = BulkheadConfig::max_concurrent_calls(20)
//!     .max_queued(8)
//!     .max_wait(Duration::from_millis(50));
//! let database = Pipeline::builder("database").bulkhead(bulkhead).build()?;
//! # Ok::<(), greenroom_resilience::ConfigError>(())
//! ```
//!
//! The guide is `docs/resilience/limits.md` in the repository.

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
