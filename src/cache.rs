//! A distributed read-through cache with replication, invalidation and bounded staleness.
//!
//! Start with the [guide].

#[doc(inline)]
pub use greenroom_protocols::cache::{
    CacheError, DistributedCache, DistributedCacheConfig, LoadError, guide,
};
