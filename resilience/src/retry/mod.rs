//! Repeating a call that failed: [`Retry`], its [`Budget`] and the [`Decision`] after an attempt.
//!
#![doc = include_str!("../../docs/retry.md")]

mod budget;
mod check;
mod config;
mod decision;
mod ledger;
mod retrier;

pub use budget::RetryBudgetConfig;
pub use check::RetryConfigError;
pub use config::RetryConfig;
pub use decision::{Decision, FailedAttempt, GiveUpReason};
pub use ledger::RetryBudget;
pub(crate) use retrier::Retrier;

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
