//! The backend: where a node keeps its logs and its data, and how it elects a leader.
//!
//! # Design
//!
//! The configuration makes three choices, and only this module knows their outcome:
//!
//! | Choice | Options |
//! | --- | --- |
//! | The logs | Embedded Raft (`raft/`), etcd or PostgreSQL (`external/`), or none on a Lease alone
//! |
//! | Events, sagas and journals | The logs and the data directory, or PostgreSQL (`postgres/`) |
//! | The election | The leader of the lock log, or a Kubernetes Lease (`lease.rs`) |
//!
//! [`Providers::open`] and [`Backend::start`] make them once. Components ask the [`Backend`] for
//! what they need, and get either that or an error that names the key to set.

pub(crate) mod abandoned_data;
mod backups;
mod checks;
mod data_location;
mod data_log;
mod disk_space;
#[cfg(feature = "etcd")]
mod etcd;
#[cfg(any(feature = "etcd", feature = "postgres"))]
mod external;
mod handle;
#[cfg(feature = "kubernetes")]
mod lease;
mod old_nodes;
#[cfg(feature = "postgres")]
mod postgres;
mod providers;
mod raft;
mod registered_peer;
mod services;
mod shared_settings;
pub(crate) mod storage;
mod system_name;
pub(crate) mod transfer;
mod voters;

pub(crate) use data_location::stored_data_logs;
pub(crate) use handle::Backend;
#[cfg(feature = "postgres")]
pub(crate) use postgres::{OperatorKey, cluster_names, raise_cluster_id};
#[cfg(feature = "postgres")]
pub use postgres::{inbox_sql, schema_sql};
pub(crate) use providers::{Preparation, Providers};
pub(crate) use registered_peer::RegisteredPeer;
pub(crate) use services::Services;
