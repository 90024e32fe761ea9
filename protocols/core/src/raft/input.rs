//! [`Input`]: what happens to a replica.

use std::sync::Arc;

use super::id::ReplicaId;
use super::membership::Configuration;
use super::message::Message;
#[cfg(doc)]
use super::output::Output;
use super::output::SnapshotChunkRequest;
use super::snapshot::SnapshotDigest;

/// What happens to a [`Raft`](super::Raft).
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Input<C> {
    /// A message has come.
    Received(Message<C>),
    /// All writes up to this number are durable.
    Persisted(u64),
    /// This write has failed, or may have. The replica stops: what a disk holds after a failure is
    /// not known.
    PersistFailed(u64),
    /// Somebody wants this command in the log. The answer is [`Output::Commit`],
    /// [`Output::Refused`] or [`Output::Unknown`], with this id.
    Propose {
        /// For the answer.
        id: u64,
        /// How many bytes the command takes.
        size: u32,
        /// The command.
        command: C,
    },
    /// Somebody wants to read what the log has come to, with all that was committed before now. The
    /// answer is [`Output::Readable`], [`Output::Refused`] or [`Output::Unknown`], with this id.
    Read(u64),
    /// These are to keep the log from now on. The answer is [`Output::Commit`], once the change is
    /// complete, [`Output::Refused`] or [`Output::Unknown`], with this id.
    ChangeMembership {
        /// For the answer.
        id: u64,
        /// All of them, also those that stay.
        members: Configuration,
    },
    /// This voter is to lead. Either this replica [steps down](super::Event::SteppedDown), or that
    /// one is [not there](super::Event::TransferFailed) in time.
    TransferLeader(ReplicaId),
    /// The application has written down what it has come to, with all entries up to this index, and
    /// it is durable. Nothing happens if there is a later one, or the entry was not given out.
    ///
    /// The host keeps the former snapshot too: it may be on its way to another replica.
    SnapshotTaken {
        /// The last entry that is in it.
        index: u64,
        /// What it holds. A [witness](super::MemberKind::Witness) says that it is nothing.
        digest: SnapshotDigest,
    },
    /// What [`Output::Fetch`] has asked for; `None` if the snapshot is not there any more. If that
    /// is the last one, the leader [stops](super::Event::Fenced): nobody could begin with its
    /// journal again.
    SnapshotChunkLoaded(SnapshotChunkRequest, Option<Arc<[u8]>>),
}
