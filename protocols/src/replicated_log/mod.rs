//! State machine replication and leader election with Raft.
//!
//! `greenroom::replicated_log` re-exports the stable items, and has an overview and an example. The
//! guide is `docs/cluster/logs.md` in the repository.

mod any_backend;
mod any_state;
mod builder;
mod error;
pub mod external;
mod handle;
mod idle_tracker;
mod kv;
mod leader;
pub(crate) mod offline;
pub(crate) mod proxy;
pub(crate) mod raft;
mod replica;
mod sessions;
pub(crate) mod snapshot;
mod starting;
mod state_machine;

#[cfg(test)]
mod golden_tests;

pub use builder::ReplicatedLogBuilder;
pub use error::{ProposeError, StartError};
#[doc(inline)]
pub use greenroom_machine::NodeName;
#[doc(inline)]
pub use greenroom_protocols_core::raft::{
    Configuration, ConfigurationError, GroupId, MemberKind, RaftConfig, ReplicaId,
};
pub use handle::{ReplicatedLog, ReplicatedLogExt};
pub use kv::{KeyValue, KvActor, KvActorCalls, KvActorMsg, KvCommand, VersionConflict, Versioned};
pub use leader::leadership::Leadership;
pub use leader::lease::{Contact, LeaderInfo, LeaderLease};
pub(crate) use leader::placement::{SingletonLease, StopBlocker};
pub(crate) use leader::tasks::KillOnDrop;
pub use leader::tasks::{LeaderElection, LogElectionExt};
pub use proxy::LogProxy;
pub use raft::event::RaftEvent;
pub use raft::handle::{RaftHandle, RaftStatus};
pub use raft::heartbeats::SharedHeartbeats;
pub use raft::journal::{has_replica, has_stored_replica};
pub use sessions::{Session, SessionRequest, SessionResponse, Sessions};
#[cfg(feature = "pbft")]
pub(crate) use snapshot::format::canonical_record;
pub use snapshot::format::{SnapshotReader, SnapshotWriter};
pub use state_machine::StateMachine;
#[cfg(feature = "pbft")]
pub(crate) use state_machine::{
    catch_codec_panic, decode_command, decode_state, encode_canonical_state,
};
