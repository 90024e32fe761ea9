//! The errors of a PBFT group.

use greenroom::SpawnError;
use greenroom::codec::CodecError;
use greenroom_protocols_core::ConfigError;
use thiserror::Error;

use crate::journal::JournalError;

/// An error from a request to a [`Pbft`](super::Pbft) group. Each variant states whether a command
/// may have taken effect.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum PbftError {
    /// Too few replicas returned the same response in time. The command may be applied, but not
    /// after a later command of this node.
    #[error(
        "proposal outcome unknown: too few replicas agreed on a response in time; check that more \
         than two thirds of them are reachable and have the same configuration"
    )]
    Unknown,
    /// Too many commands were waiting on this node, or the command timed out behind them. It was
    /// not sent; retry later.
    #[error("the command was not sent: too many others were waiting; retry later")]
    Overloaded,
    /// The encoded command exceeds the size limit. It was not sent.
    #[error("command of {bytes} bytes exceeds the limit of {limit} bytes")]
    TooLarge {
        /// The size of the encoded command in bytes.
        bytes: usize,
        /// The [limit](super::PbftConfig::max_command_size) in bytes.
        limit: usize,
    },
    /// The command cannot be encoded, the replicas cannot decode it, or they cannot encode its
    /// response or the resulting state. It had no effect.
    #[error("the command was rejected: {0}")]
    InvalidCommand(#[source] CodecError),
    /// The command panicked in `apply`. It had no effect, and the replicas keep running.
    #[error(
        "the command was rejected: it panicked in `apply`, so the state is unchanged; the log of \
         each replica has the cause"
    )]
    CommandPanicked,
    /// The command was applied, but its response is too large or could not be decoded. Do not retry
    /// it.
    #[error("the command was applied, but its response is unavailable: {0}")]
    ResponseUnavailable(#[source] CodecError),
    /// This node is only a client, so it has no state to read.
    #[error("this node has no replica: propose a command, or read on a replica")]
    NotAReplica,
    /// The query of a local read panicked. The replica keeps running.
    #[error("read failed: its query panicked")]
    QueryPanicked,
    /// This node's member has stopped. A command in flight may have taken effect.
    #[error("the local PBFT member has stopped")]
    Stopped,
}

/// An error from starting a member of a [`Pbft`](super::Pbft) group.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum StartError {
    /// The [`PbftConfig`](super::PbftConfig) is invalid. Nothing was written.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The initial state cannot be encoded and decoded.
    #[error("cannot take a snapshot of the initial state: {0}")]
    InitialState(#[source] CodecError),
    /// The journal was written by another node or with another configuration. It is intact.
    #[error(
        "the journal was written with other names, members, keys or limits; restore that \
         configuration, or start a group with a new name"
    )]
    ConfigChanged,
    /// The journal cannot be claimed, read or written.
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// A record or the snapshot in the journal cannot be decoded. The journal is intact.
    #[error("cannot recover the replica from its journal: {0}")]
    Recovery(String),
    /// The actor did not start, most likely because this node already runs a member of the group.
    #[error(transparent)]
    Spawn(#[from] SpawnError),
}
