//! [`TypeConfig`]: the openraft type configuration that this backend requires.

use std::io::Cursor;

use bytes::Bytes;
use openraft::impls::{Entry, OneshotResponder, TokioRuntime};
use openraft::{LogId, RaftTypeConfig, SnapshotMeta, StoredMembership};

/// A `RaftTypeConfig` whose commands and responses are [`Bytes`]. The node ID and node types are
/// free to choose. All other types must be the defaults of `declare_raft_types!`.
pub trait TypeConfig:
    RaftTypeConfig<
        D = Bytes,
        R = Bytes,
        Entry = Entry<Self>,
        SnapshotData = Cursor<Vec<u8>>,
        Responder = OneshotResponder<Self>,
        AsyncRuntime = TokioRuntime,
    >
{
}

impl<C> TypeConfig for C where
    C: RaftTypeConfig<
            D = Bytes,
            R = Bytes,
            Entry = Entry<C>,
            SnapshotData = Cursor<Vec<u8>>,
            Responder = OneshotResponder<C>,
            AsyncRuntime = TokioRuntime,
        >
{
}

/// The ID of the last applied entry, and the membership as of that entry.
pub(super) type AppliedState<C> = (
    Option<LogId<<C as RaftTypeConfig>::NodeId>>,
    StoredMembership<<C as RaftTypeConfig>::NodeId, <C as RaftTypeConfig>::Node>,
);

/// Snapshot metadata: the [`AppliedState`] and a snapshot ID.
pub(super) type Meta<C> = SnapshotMeta<<C as RaftTypeConfig>::NodeId, <C as RaftTypeConfig>::Node>;
