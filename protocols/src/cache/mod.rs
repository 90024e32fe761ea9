//! A distributed read-through cache with replication, invalidation and bounded staleness.
//!
//! `greenroom::cache` re-exports the stable items, and has an overview and an example. The guide is
//! `docs/cluster/cache.md` in the repository.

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
