//! A read-through cache for call results (feature `cache`).
//!
#![doc = include_str!("../../docs/cache.md")]

mod config;
mod read_through;

pub use config::{CacheConfig, CacheConfigError};
pub use read_through::{Cache, Stats};

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
