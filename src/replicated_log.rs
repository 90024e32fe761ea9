//! State machine replication and leader election with Raft.
//!
//! A [`StateMachine`] defines a state and the commands that change it. A [`ReplicatedLog`] applies
//! the same commands in the same order on every replica, and its reads and writes are linearizable.
//! [`KeyValue`] is a ready-made state machine, and [`Sessions`] applies commands exactly once
//! despite retries. The protocol follows Ongaro's thesis, "Consensus: Bridging Theory and Practice"
//! (2014).
//!
//! # Examples
//!
//! ```
//! use greenroom::prelude::*;
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Default, Serialize, Deserialize)]
//! struct Stock(u64);
//!
//! impl StateMachine for Stock {
//!     type Command = u64;
//!     type Response = ();
//!
//!     fn apply(&mut self, delivered: u64) {
//!         self.0 = self.0.saturating_add(delivered);
//!     }
//! }
//!
//! # #[cfg(feature = "cluster")]
//! async fn restock(cluster: &Cluster) -> Result<u64, Failure> {
//!     let log = cluster.log::<Stock>("stock").await?;
//!
//!     log.propose(&5).await?;
//!     Ok(log.read(|stock| stock.0).await?)
//! }
//! ```
//!
//! The guide is `docs/cluster/logs.md` in the repository.

#[doc(inline)]
pub use greenroom_protocols::replicated_log::{
    GroupId, KeyValue, KvActor, KvActorCalls, KvActorMsg, KvCommand, LeaderInfo, Leadership,
    ProposeError, RaftConfig, ReplicatedLog, Session, SessionRequest, SessionResponse, Sessions,
    SnapshotReader, SnapshotWriter, StateMachine, VersionConflict, Versioned,
};
