//! A distributed read-through cache with replication, invalidation and bounded staleness.
//!
//! A [`DistributedCache`] shares loaded values among the nodes that start it. One node loads a
//! missing key and replicates the value, and no get returns a value that is older than the time to
//! live. [`DistributedCacheConfig`] has the settings. The design follows groupcache and *Scaling
//! Memcache at Facebook* (NSDI 2013).
//!
//! # Examples
//!
//! ```
//! use greenroom::cache::DistributedCacheConfig;
//! use greenroom::prelude::*;
//!
//! async fn load_price(product: u64) -> Result<u32, Failure> {
//!     Ok(250) // A query of the database.
//! }
//!
//! # #[cfg(feature = "cluster")]
//! async fn price(cluster: &Cluster, product: u64) -> Result<u32, Failure> {
//!     let prices = cluster.cache("prices", DistributedCacheConfig::default(), load_price).await?;
//!     Ok(prices.get(&product).await?)
//! }
//! ```
//!
//! The guide is `docs/cluster/cache.md` in the repository.

#[doc(inline)]
pub use greenroom_protocols::cache::{
    CacheError, DistributedCache, DistributedCacheConfig, LoadError,
};
