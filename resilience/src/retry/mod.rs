//! Retry: makes further attempts after a failure, with backoff and a shared retry budget.
//!
#![doc = include_str!("../../../docs/resilience/retry.md")]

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
