//! Cluster sharding: virtual actors distributed by key, each active on one node at a time.
//!
//! Start with the [guide].

#[doc(inline)]
pub use greenroom_protocols::sharding::{Hashing, ShardLease, ShardingConfig, guide};
