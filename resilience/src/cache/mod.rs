//! A read-through cache for call results (feature `local-cache`).
//!
#![doc = include_str!("../../../docs/resilience/cache.md")]

mod config;
mod read_through;

pub use config::CacheConfig;
pub use read_through::{Cache, CacheStats};

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
