//! [`ReplicaRpc`]: the messages that replicas exchange.

use bytes::Bytes;
use greenroom::Reply;
use greenroom::remote::RemoteMessage;
use greenroom_protocols_core::raft::{
    Body, Configuration, GroupId, ImmediateMessage, MemberKind, Message, PersistedMessage,
    ReplicaId,
};
use serde::{Deserialize, Serialize};

use crate::compact_encoding::Opaque;
use crate::replicated_log::error::ProposeError;

/// The maximum size of a command in bytes, so that it fits into a remote message.
pub(crate) const MAX_COMMAND_SIZE: usize = 3 << 20;

/// A message from one replica to another.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ReplicaRpc {
    /// A Raft protocol message.
    Raft(Opaque<Box<Message<Bytes>>>),
    /// A command that a follower forwards to the leader. The reply is the encoded response.
    Propose(Bytes, Reply<Result<Bytes, ProposeError>>),
    /// A follower's request for the index that it must apply before it serves a read.
    ReadIndex(Reply<Result<u64, ProposeError>>),
    /// A request for the receiver's identity and bootstrap state.
    Identify(Reply<BootstrapState>),
    /// A request to add the sender to the group as the given kind of member.
    Join(Opaque<(ReplicaId, MemberKind)>),
}

impl ReplicaRpc {
    /// Returns whether this is a control message, such as a vote or a heartbeat, which must not
    /// queue behind log entries.
    pub(super) fn is_control(&self) -> bool {
        let Self::Raft(Opaque(message)) = self else {
            return false;
        };

        match &message.body {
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

/// Whether a replica already belongs to a Raft group, as reported to a peer that sends
/// [`ReplicaRpc::Identify`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum BootstrapState {
    /// The replica has an empty journal and does not belong to a group yet.
    Uninitialized(Opaque<ReplicaId>),
    /// The replica belongs to a Raft group. Carries the group's ID and its initial members.
    Initialized(Opaque<(GroupId, Configuration)>),
}
