//! [`CacheError`]: the errors of a distributed cache.

use greenroom::SpawnError;
use greenroom::codec::CodecError;
use greenroom_protocols_core::ConfigError;
use greenroom_protocols_core::cache::{DistributedCacheConfig, LoadError};
use thiserror::Error;

/// The error returned by a [`DistributedCache`](super::DistributedCache).
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum CacheError {
    /// The configuration is invalid. The cache was not started.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The name is in use, or the system is shutting down. The cache was not started.
    #[error(transparent)]
    Spawn(#[from] SpawnError),
    /// The text of the key has this many bytes, which is too long. The call had no effect.
    #[error(
        "the key has {0} bytes, but the limit is {limit}; use a hash of it instead",
        limit = DistributedCacheConfig::MAX_KEY_BYTES
    )]
    KeyTooLong(usize),
    /// The text of the key does not parse back to it, or the cached value does not match this
    /// node's value type. Check that all nodes use the same types.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// The load produced no value, and nothing was stored.
    #[error(transparent)]
    Load(#[from] LoadError),
    /// These hosts did not confirm the invalidation in time or were recently lost, and may serve
    /// the old value until it reaches them or expires. It is still retransmitted, so a retry is
    /// needed only to learn when it is complete.
    #[error(
        "the invalidation was not confirmed by {}, which may still serve the old value",
        .0.join(", ")
    )]
    Unconfirmed(Vec<String>),
    /// The cache on this node did not answer, for the given reason: the node is shutting down or
    /// overloaded, or the caller's deadline has passed. An invalidation may be incomplete.
    #[error("the cache is unavailable: {0}")]
    Unavailable(String),
}
