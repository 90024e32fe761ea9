//! Answers in place of a failure: [`WithFallback`], and the [`FallbackCall`] that it makes.
//!
#![doc = include_str!("../../docs/fallback.md")]

mod builder;
mod call;

pub use builder::WithFallback;
pub use call::FallbackCall;

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
