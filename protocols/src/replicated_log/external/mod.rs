//! A replicated log whose entries are in an external database, such as etcd or PostgreSQL.
//!
//! The database orders and stores the entries ([`LogStore`]), and something else elects the leader
//! ([`Election`]). A replica has only the state machine, in memory, so nodes need no disk and there
//! is no quorum among them. Create the log with
//! [`ExternalLogExt::from_store`]. The `greenroom-cluster` crate
//! does this when it is configured with etcd, or with PostgreSQL alone.
//!
//! # Design
//!
//! This is the shared log design of Tango (Balakrishnan et al., SOSP 2013). A replica appends its
//! queued commands as one entry, and applies the log up to that entry to get the responses. A read
//! applies the log up to its end. The store assigns the index, so a slow node does not lose a race
//! against busy ones. Neither operation involves the leader, which only writes the snapshots.
//!
//! With every request, a replica reads its last applied entry again. If that is missing or has
//! another ID, the store has lost acknowledged writes and would issue fencing tokens a second time.
//! The replica then stops with [`StoreError::DataLost`].

mod backend;
#[cfg(feature = "postgres")]
mod cluster_tables;
#[cfg(feature = "postgres")]
pub(crate) mod conversion;
#[cfg(feature = "postgres")]
pub(crate) mod export;
#[cfg(feature = "postgres")]
mod labels;
#[cfg(feature = "postgres")]
mod operator_row;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "postgres")]
mod recovery;
mod replica;
#[cfg(feature = "postgres")]
mod statements;
mod store;

pub use backend::{Election, ExternalLogExt};
#[cfg(feature = "postgres")]
#[doc(hidden)] // For `greenroom-cluster`.
pub use cluster_tables::{
    ClusterRows, ClusterState, ClusterTables, LeaderRow, MemberRow, RoundRequest,
};
#[cfg(feature = "postgres")]
#[doc(hidden)]
pub use labels::Label;
#[cfg(feature = "postgres")]
pub use postgres::PostgresLogStore;
pub use store::{LogStore, Page, Position, StoreError};
