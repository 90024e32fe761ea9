//! One builder for a Greenroom cluster.
//!
#![doc = include_str!("../docs/guide.md")]
#![doc = include_str!("../docs/discovery.md")]
#![doc = include_str!("../docs/postgres.md")]
#![doc = include_str!("../docs/takeover.md")]
#![doc = include_str!("../docs/etcd.md")]
#![forbid(unsafe_code)]

// The code that `#[actor]` generates refers to `::greenroom`.
extern crate greenroom_actor as greenroom;

#[cfg(feature = "axum")]
pub mod admin;
mod background_log;
pub mod backup;
mod bootstrap;
mod builder;
#[cfg(feature = "cache")]
mod cache;
mod cluster;
mod components;
mod config;
mod consistency;
#[cfg(feature = "axum")]
mod dashboard;
mod data_location;
#[cfg(feature = "postgres")]
mod database;
mod discovery;
mod election;
mod election_only;
mod embedded;
mod error;
#[cfg(feature = "etcd")]
mod etcd;
mod health;
mod kubernetes;
mod lock;
#[cfg(feature = "metrics")]
mod metrics;
mod paxos;
mod pbft;
mod rate_limiter;
mod registry;
mod replicator;
mod sagas;
mod split_detector;
mod storage;
pub mod timers;
mod topology;

pub use builder::ClusterBuilder;
pub use cluster::Cluster;
pub use election::Election;
pub use error::ClusterError;
pub use health::NotReady;
pub use lock::Lock;
