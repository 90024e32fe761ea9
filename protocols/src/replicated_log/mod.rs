//! State machine replication and leader election with Raft.
//!
//! `greenroom::replicated_log` re-exports the stable items, and has an overview and an example. The
//! guide is `docs/protocols/replicated_log.md` in the repository.

mod any_backend;
mod any_state;
mod bootstrap;
mod builder;
pub(crate) mod damage;
mod discard;
pub(crate) mod dump;
mod entry_loader;
mod error;
mod event;
mod event_logging;
pub mod external;
mod handle;
mod heartbeats;
mod idle_tracker;
pub(crate) mod journal;
mod kv;
mod leader_lease;
mod leader_tasks;
mod learner_expiry;
mod offline_state;
mod pending_requests;
pub(crate) mod proxy;
mod proxy_client;
mod proxy_server;
mod raft_handle;
pub(crate) mod recovery;
mod replica_background;
mod replica_clients;
mod replica_io;
mod replica_membership;
mod replica_repair;
mod resignation;
mod rpc;
mod sessions;
mod shared_raft;
mod singleton;
pub(crate) mod snapshot_backup;
mod snapshot_directory;
pub(crate) mod snapshot_file;
mod snapshot_format;
mod snapshot_progress;
mod snapshot_schedule;
mod snapshot_store;
mod stale_journal;
mod starting;
mod state_machine;
pub(crate) mod stats;
mod transport;
mod verification;

#[cfg(test)]
mod golden_tests;

pub use builder::ReplicatedLogBuilder;
pub use error::{ProposeError, StartError};
pub use event::RaftEvent;
#[doc(inline)]
pub use greenroom_machine::NodeName;
#[doc(inline)]
pub use greenroom_protocols_core::raft::{
    Configuration, ConfigurationError, GroupId, MemberKind, RaftConfig, ReplicaId,
};
pub use handle::{ReplicatedLog, ReplicatedLogExt};
pub use heartbeats::SharedHeartbeats;
pub use journal::{has_replica, has_stored_replica};
pub use kv::{KeyValue, KvActor, KvActorCalls, KvActorMsg, KvCommand, VersionConflict, Versioned};
pub use leader_lease::{LeaderInfo, LeaderLease, Leadership};
pub(crate) use leader_tasks::KillOnDrop;
pub use leader_tasks::{LeaderElection, LogElectionExt};
pub use proxy::LogProxy;
pub use raft_handle::{RaftHandle, RaftStatus};
pub use sessions::{Session, SessionRequest, SessionResponse, Sessions};
#[cfg(feature = "pbft")]
pub(crate) use snapshot_format::canonical_record;
pub use snapshot_format::{SnapshotReader, SnapshotWriter};
pub use state_machine::StateMachine;
#[cfg(feature = "pbft")]
pub(crate) use state_machine::{
    catch_codec_panic, decode_command, decode_state, encode_canonical_state,
};
