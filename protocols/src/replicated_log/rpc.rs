//! [`Letter`]: what replicas say to each other, and their clients to them.

use std::time::Duration;

use bytes::Bytes;
use greenroom::Reply;
use greenroom::remote::RemoteMessage;
use greenroom_protocols_core::raft::{
    Body, Configuration, GroupId, ImmediateMessage, MemberKind, Message, PersistedMessage,
    RaftConfig, ReplicaId,
};
use serde::{Deserialize, Serialize};

use super::error::ProposeError;
use crate::opaque::Opaque;

/// The most bytes of a command, so that it fits into what nodes send each other.
pub(super) const MAX_COMMAND_SIZE: usize = 3 << 20;

/// What a replica is told.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ReplicaRpc {
    /// By another replica.
    Raft(Opaque<Box<Message<Bytes>>>),
    /// To put a command into the log, since this replica leads, and to say what came of it.
    Propose(Bytes, Reply<Result<Bytes, ProposeError>>),
    /// To say up to which index a reader has to have applied all.
    ReadIndex(Reply<Result<u64, ProposeError>>),
    /// To say who it is.
    Identify(Reply<BootstrapState>),
    /// To let this replica take part, for that.
    Join(Opaque<(ReplicaId, MemberKind)>),
}

impl ReplicaRpc {
    /// Whether it has to arrive soon, however many entries are under way: votes and heartbeats.
    pub(super) fn is_control(&self) -> bool {
        let Self::Raft(message) = self else {
            return false;
        };
        match &message.0.body {
            Body::Immediate(
                ImmediateMessage::AppendEntries { .. }
                | ImmediateMessage::AppendRejected { .. }
                | ImmediateMessage::InstallSnapshot(_),
            )
            | Body::AfterPersist(
                PersistedMessage::AppendAccepted(_)
                | PersistedMessage::InstallSnapshotResponse { .. },
            ) => false,
            Body::Immediate(_) | Body::AfterPersist(_) => true,
        }
    }
}

impl RemoteMessage for ReplicaRpc {
    const NAME: &'static str = "greenroom/log@1";
    const IS_LOSS_TOLERANT: bool = true;
}

/// What a replica knows of its log.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum BootstrapState {
    /// Nothing: its journal is empty.
    Uninitialized(Opaque<ReplicaId>),
    /// It has begun with these members.
    Initialized(Opaque<(GroupId, Configuration, LeaseParams)>),
}

/// What leases rest on: a leader counts on others to wait as long as it would.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LeaseParams {
    election_timeout_min: Duration,
    max_clock_drift_ppm: u32,
}

impl From<&RaftConfig> for LeaseParams {
    fn from(config: &RaftConfig) -> Self {
        Self {
            election_timeout_min: config.election_timeout_min,
            max_clock_drift_ppm: config.max_clock_drift_ppm,
        }
    }
}
