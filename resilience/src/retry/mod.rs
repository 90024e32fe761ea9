//! Retry: makes further attempts after a failure, with backoff and a shared retry budget.
//!
//! An attempt that was [refused](crate::Outcome::Refused) is retried. One with an
//! [unknown](crate::Outcome::Unknown) outcome is retried only if the call is idempotent.
//! [`RetryConfig`] sets the delays and the number of attempts. [`RetryBudgetConfig`] limits retries
//! to a fraction of all calls, as Finagle's retry budget does.
//!
//! # Examples
//!
//! ```
//! use std::time::Duration;
//!
//! use greenroom_resilience::{Pipeline, RetryConfig};
//!
//! let delays = Duration::from_millis(50)..=Duration::from_secs(1);
//! let retry = RetryConfig::exponential(delays).max_attempts(5);
//! let shop = Pipeline::builder("shop").retry(retry).idempotent().build()?;
//! # Ok::<(), greenroom_resilience::ConfigError>(())
//! ```
//!
//! The guide is `docs/resilience/retry.md` in the repository.

pub(crate) mod budget;
mod config;
pub(crate) mod decision;
mod shared_state;

pub(crate) use budget::RetryBudget;
pub use budget::RetryBudgetConfig;
pub use config::RetryConfig;
pub use decision::GiveUpReason;
pub(crate) use decision::{Decision, FailedAttempt};
pub(crate) use shared_state::Retrier;

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
