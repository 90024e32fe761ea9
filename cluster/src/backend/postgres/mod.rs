//! PostgreSQL: the store of a cluster's data (`database.rs`), and all of a cluster that has neither
//! voters nor etcd.
//!
//! # Design
//!
//! Such a cluster keeps its logs, its members and its elections in the database of shard 0. A node
//! runs ten rounds per TTL, each of which is one statement that renews its rows and reads all
//! others.
//!
//! A leader renews the very row that a successor takes over, both by compare-and-swap. With a lease
//! in another row, as on etcd, each of two transactions could miss the other's write. A row has
//! expired once a node has seen the same version for a TTL on its own monotonic clock, as with a
//! Kubernetes Lease. The leader counts from when it sent that version, so it stops earlier.
//!
//! Each process publishes a new public key in its row. Peers accept only those keys, so whoever
//! cannot write to the table cannot join.

mod database;
mod directory;
mod mark;
mod operator;
mod preparation;
mod recovery;
mod schema_sql;
mod session;
mod view;

pub(super) use database::{Database, list, schema};
pub(crate) use operator::{OperatorKey, cluster_names};
pub(crate) use preparation::Prepared;
pub(super) use preparation::{check_schema, find_old_node, has_data_of};
pub(crate) use recovery::raise_cluster_id;
pub use schema_sql::{inbox_sql, schema_sql};
pub(super) use session::join;
