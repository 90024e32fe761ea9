//! A distributed read-through cache with replication, invalidation and bounded staleness.

mod batcher;
mod error;
mod handle;
mod host;
mod store;

#[cfg(test)]
mod golden_tests;

#[doc(inline)]
pub use greenroom_protocols_core::cache::{DistributedCacheConfig, LoadError};

pub use error::CacheError;
pub use handle::{DistributedCache, DistributedCacheExt};

/// The guide to this module.
///
#[doc = include_str!("../../../docs/protocols/cache.md")]
pub mod guide {}
