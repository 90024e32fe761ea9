//! State machine replication and leader election with Raft.
//!
//! Start with the [guide].

#[doc(inline)]
pub use greenroom_protocols::replicated_log::{
    GroupId, KeyValue, KvActor, KvActorCalls, KvActorMsg, KvCommand, LeaderInfo, Leadership,
    ProposeError, RaftConfig, ReplicatedLog, Session, SessionRequest, SessionResponse, Sessions,
    SnapshotReader, SnapshotWriter, StateMachine, VersionConflict, Versioned, guide,
};
