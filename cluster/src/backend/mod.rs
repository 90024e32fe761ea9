//! The backend: where a node keeps its logs and its data, and how it elects a leader.
//!
//! # Design
//!
//! The configuration makes three choices, and only this module knows their outcome:
//!
//! | Choice | Options |
//! | --- | --- |
//! | The logs and the voters | Embedded Raft (`raft/`), etcd (`etcd/`), or none on a Lease alone |
//! | Events, sagas and journals | The logs and the data directory, or PostgreSQL (`postgres.rs`) |
//! | The election | The leader of the lock log, or a Kubernetes Lease (`lease.rs`) |
//!
//! [`Providers::open`] and [`Backend::start`] make them once. Components ask the [`Backend`] for
//! what they need, and get either that or an error that names the key to set.

mod backups;
mod checks;
mod data_location;
mod data_log;
mod disk_space;
#[cfg(feature = "etcd")]
mod etcd;
mod handle;
#[cfg(feature = "kubernetes")]
mod lease;
#[cfg(feature = "postgres")]
mod postgres;
mod providers;
mod raft;
mod services;
mod shared_settings;
pub(crate) mod storage;
pub(crate) mod transfer;
mod voters;

pub(crate) use data_location::stored_data_logs;
pub(crate) use handle::Backend;
pub(crate) use providers::Providers;
pub(crate) use services::Services;
