//! Retry: makes further attempts after a failure, with backoff and a shared retry budget.
//!
#![doc = include_str!("../../docs/retry.md")]

mod budget;
mod config;
mod decision;
mod shared_state;

pub use budget::{RetryBudget, RetryBudgetConfig};
pub use config::{RetryConfig, RetryConfigError};
pub use decision::{Decision, FailedAttempt, GiveUpReason};
pub(crate) use shared_state::Retrier;

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
