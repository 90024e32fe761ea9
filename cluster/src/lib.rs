//! One builder for a Greenroom cluster.
//!
//! `greenroom::cluster` re-exports the stable items, and has an overview and an example. The guide
//! is `docs/cluster/guide.md` in the repository.
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

// The code that `#[actor]` generates refers to `::greenroom`.
extern crate greenroom_actor as greenroom;

#[cfg(feature = "axum")]
pub mod admin;
mod backend;
pub mod backup;
mod bootstrap;
mod builder;
mod cluster;
mod components;
mod config;
mod discovery;
mod durable;
mod election;
mod error;
mod first_shard;
#[cfg(feature = "kubernetes")]
mod kubernetes;
mod lock;
#[cfg(feature = "testkit")]
mod monitor;
mod node;
mod observe;
mod release;
#[cfg(feature = "testkit")]
mod stored_types;
#[cfg(feature = "testkit")]
pub mod testkit;
mod transfer;

pub use builder::{ClusterBuilder, ClusterBuilderExt};
pub use cluster::Cluster;
pub use components::ClusterExt;
pub use election::Election;
pub use error::ClusterError;
#[doc(inline)]
pub use greenroom_durable::release::Retired;
pub use lock::Lock;
pub use observe::NotReady;
