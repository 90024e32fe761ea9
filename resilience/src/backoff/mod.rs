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
