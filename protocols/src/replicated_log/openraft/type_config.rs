//! [`Types`]: with which types openraft has to run.

use std::io::Cursor;

use bytes::Bytes;
use openraft::impls::{Entry, OneshotResponder, TokioRuntime};
use openraft::{LogId, RaftTypeConfig, SnapshotMeta, StoredMembership};

/// A `RaftTypeConfig` whose commands and answers are [`Bytes`]. Nodes and their addresses are the
/// user's, and all else is as `declare_raft_types!` has it by itself.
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

/// The last entry that an application knows, and who keeps the log there.
pub(super) type AppliedState<C> = (
    Option<LogId<<C as RaftTypeConfig>::NodeId>>,
    StoredMembership<<C as RaftTypeConfig>::NodeId, <C as RaftTypeConfig>::Node>,
);

/// The same, and a name for what it has come to.
pub(super) type Meta<C> = SnapshotMeta<<C as RaftTypeConfig>::NodeId, <C as RaftTypeConfig>::Node>;
