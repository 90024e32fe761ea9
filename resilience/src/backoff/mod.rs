//! Backoff: computes the delay between attempts, with jitter.
//!
//! A [`Backoff`] combines a schedule (exponential, constant or Fibonacci), which assigns each
//! attempt a *ceiling*, with a [`Jitter`], which selects a delay at or below that ceiling
//! (decorrelated jitter ignores the ceiling). Without jitter, callers that fail at the same time
//! would retry at the same time and fail again.
//!
//! The jitter strategies come from Marc Brooker's article "[Exponential Backoff And Jitter][1]" in
//! the AWS Architecture Blog, which also compares them.
//!
//! The builder methods never fail, so it is possible to build an invalid backoff. Call
//! [`Backoff::validate`] on one built from user input. Even an invalid backoff never panics and
//! never returns a delay longer than its maximum.
//!
//! # Examples
//!
//! ```
//! use std::time::Duration;
//!
//! use greenroom_resilience::{Backoff, Jitter};
//!
//! let delays = Duration::from_millis(50)..=Duration::from_secs(1);
//! let backoff = Backoff::exponential(delays).jitter(Jitter::Equal);
//! backoff.validate()?;
//! # Ok::<(), greenroom_resilience::ConfigError>(())
//! ```
//!
//! The guide is `docs/resilience/retry.md` in the repository.
//!
//! [1]: https://aws.amazon.com/blogs/architecture/exponential-backoff-and-jitter/

mod jitter;
pub(crate) mod next_delay;
mod schedule;

pub use jitter::Jitter;
pub(crate) use jitter::random_fraction;
pub use next_delay::Backoff;

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
