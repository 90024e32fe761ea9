//! The etcd backend: replicated logs, their leader elections, and the list of nodes.
//!
//! # Keys
//!
//! All keys start with `PREFIX/CLUSTER/`.
//!
//! | Key | Value |
//! | --- | --- |
//! | `settings` | The format, and what all nodes must share. Running nodes stop if it changes. |
//! | `system` | The name of the first system that had no `cluster.name`, if any. |
//! | `members/NODE` | The node's address, under its lease. |
//! | `leaders/LOG` | The name of the leader, under its lease. The revision is the term. |
//! | `leaders/postgres/LOG` | The same for a log in PostgreSQL. |
//! | `logs/LOG/...` | The entries and the snapshot. See `log_store.rs`. |
//! | `replicators/NAME` | The voters of a CRDT replicator, separated by spaces. |
//!
//! Nothing reads an old revision or uses a watch, so compaction cannot make a node miss a change.

mod client;
mod handover;
mod log_store;
mod session;
mod settings;
mod store;
mod system_key;
#[cfg(feature = "postgres")]
mod transfer;

pub(super) use session::{has_data_of, join};
#[cfg(feature = "postgres")]
pub(super) use transfer::EtcdTransfer;
