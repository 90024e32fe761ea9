//! Fallbacks for failed calls: [`WithFallback`] and its future, [`FallbackCall`].
//!
#![doc = include_str!("../../../docs/resilience/fallback.md")]

mod builder;
mod call;

pub use builder::WithFallback;
pub use call::FallbackCall;

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
