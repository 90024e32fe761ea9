//! The Raft consensus algorithm: leader election, log replication, membership changes and
//! snapshots.
//!
//! The implementation follows Diego Ongaro's thesis, "Consensus: Bridging Theory and Practice"
//! (2014). References such as "thesis, 3.4" are to its sections.
//!
//! [`Raft`] is one replica, written as a sans-I/O [`Machine`](greenroom_machine::Machine). The host
//! (the code that drives it) passes in each [`Input`] with the current time, and executes each
//! [`Output`]: it sends messages, persists writes to the journal (the replica's stable storage) and
//! applies committed entries. [`RaftConfig`] has the timeouts and limits.
//!
//! # Examples
//!
//! ```
//! use std::time::Duration;
//!
//! use greenroom_machine::Machine;
//! use greenroom_protocols_core::raft::{Input, Output, Raft};
//!
//! fn propose(raft: &mut Raft<&'static str>, now: Duration) {
//!     raft.handle(now, Input::Propose { id: 1, size: 5, command: "hello" });
//!
//!     while let Some(output) = raft.poll_output() {
//!         match output {
//!             Output::Persist(write) => { /* Write it, and then pass in `Input::Persisted`. */ }
//!             Output::Apply(committed) => { /* Apply the entries to the state. */ }
//!             _ => { /* Handle messages, snapshots, responses and events. */ }
//!         }
//!     }
//! }
//! ```
//!
//! The guide is `docs/machines.md` in the repository. It has a complete driver, and lists the
//! guarantees.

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
