//! The Raft consensus algorithm: leader election, log replication, membership changes and
//! snapshots.
//!
#![doc = include_str!("../../../../docs/internals/raft.md")]

mod compaction;
mod conf_change;
mod config;
mod election;
mod entry;
mod error;
mod follower;
mod follower_progress;
mod id;
mod input;
mod leader;
mod leader_state;
mod log;
mod machine;
mod membership_config;
mod message;
mod output;
mod persistent_state;
mod repair;
mod role;
mod slow_disk;
mod snapshot;
mod throttle;

pub use config::RaftConfig;
pub use entry::{Entry, EntryId, Payload};
pub use error::RequestError;
pub use id::{GroupId, ReplicaId};
pub use input::Input;
pub use machine::{Raft, RaftOpenError};
pub use membership_config::{Configuration, ConfigurationError, MemberKind};
pub use message::{Body, Heartbeat, ImmediateMessage, Message, PersistedMessage};
pub use output::{
    CommittedEntries, Event, FatalError, Output, SnapshotChunkRequest, StepDownReason,
};
pub use persistent_state::{Compaction, HardState, LogGapError, PersistentState, StorageWrite};
pub use repair::Integrity;
pub use snapshot::{PartialSnapshot, SnapshotChunk, SnapshotDigest, SnapshotMeta};

#[cfg(test)]
mod tests;
