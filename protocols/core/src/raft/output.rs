//! [`Output`]: what a replica wants done or known.

use std::sync::Arc;
use std::time::Duration;

use thiserror::Error;

use super::entry::Entry;
use super::error::RequestError;
use super::id::{GroupId, ReplicaId};
#[cfg(doc)]
use super::input::Input;
use super::message::Message;
use super::snapshot::SnapshotMeta;
use super::storage::StorageWrite;
use crate::Epoch;

/// What a [`Raft`](super::Raft) wants done or known.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Output<C> {
    /// To send this.
    Send(Message<C>),
    /// To write this to the journal, after those before it, and to say when it is durable.
    Persist(StorageWrite<C>),
    /// To apply these.
    Apply(CommittedEntries<C>),
    /// Who wanted to read may do so now: all that they have to see was in a [`Output::Commit`].
    ReadsReady(Vec<u64>),
    /// To read a part of a snapshot, and to hand it in by [`Input::SnapshotChunkLoaded`].
    LoadSnapshotChunk(SnapshotChunkRequest),
    /// To forget all that the application has come to, and to go on from this snapshot, which has
    /// come in the [`Chunk`](super::Chunk)s of earlier writes.
    RestoreSnapshot(Arc<SnapshotMeta>),
    /// This was not done, and will not be.
    Refused {
        /// Of the proposal or the read.
        id: u64,
        /// Why not.
        reason: RequestError,
    },
    /// These may have been done, or will be, or not: the replica leads no more.
    Unknown(Vec<u64>),
    /// To know this.
    Event(Event),
}

/// Entries that are committed: nothing takes them back.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct CommittedEntries<C> {
    /// Those after the ones before, in their order.
    pub entries: Vec<Arc<Entry<C>>>,
    /// Which of them answer proposals of this replica: index and id.
    pub proposals: Vec<(u64, u64)>,
}

/// A part of a snapshot that another replica needs.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SnapshotChunkRequest {
    /// Who needs it.
    pub to: ReplicaId,
    /// The snapshot.
    pub snapshot: Arc<SnapshotMeta>,
    /// How many bytes are before the part.
    pub offset: u64,
    /// How many are wanted; fewer are as well, but not none.
    pub length: usize,
}

/// What has changed at a replica.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Event {
    /// It leads. What it does as leader has to bear this epoch, so that who is told refuses what
    /// comes from an earlier one.
    BecameLeader(Epoch<GroupId>),
    /// Until then, by its own clock, nobody else leads. To be told again and again.
    LeaseExtended(Duration),
    /// It leads no more, for this reason.
    SteppedDown(StepDownReason),
    /// It follows this one.
    LeaderChanged(ReplicaId),
    /// This one did not take over, or can't.
    TransferFailed(ReplicaId),
    /// This leader does not know it: it was taken out while it was away, or another replica has
    /// come in its place. It does nothing until it is taken in again.
    Removed(ReplicaId),
    /// All parts of a snapshot came as this leader has sent them, and the whole is not what it
    /// should be: it is damaged there. It is asked for again.
    CorruptSnapshot(ReplicaId),
    /// It has stopped, for this reason, and does nothing more. A new machine can begin with what
    /// the journal holds, if that can be read.
    Halted(FatalError),
}

/// Why a leader leads no more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Error)]
pub enum StepDownReason {
    /// Others have come further.
    #[error("there is a later term")]
    HigherTerm,
    /// It can't tell whether the others have another leader (thesis, 6.2).
    #[error("no majority answers")]
    QuorumLost,
}

/// Why a replica has stopped.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Error)]
pub enum FatalError {
    /// Its journal has failed.
    #[error("write {0} to the journal has failed")]
    PersistFailed(u64),
    /// Its last snapshot can't be read: nobody could begin with its journal again.
    #[error("its last snapshot can't be read")]
    SnapshotUnreadable,
    /// It was a witness, and is to be something else. For that it has to begin with a new journal:
    /// what entries have done that it has no more, it does not know.
    #[error("a witness can't become anything else")]
    WitnessPromoted,
    /// Two lead in one term, or what was committed is to be replaced: somebody has forgotten what
    /// they have promised.
    #[error("{0} contradicts what was committed, or another leader of its term")]
    SafetyViolation(ReplicaId),
    /// The journal lacks the entry at this index, which the replica has acknowledged. It may have
    /// lost votes too, so it must not be used again.
    #[error(
        "the journal has lost acknowledged entry {0}: it was restored from an old copy, or the disk \
         dropped synced writes; start this node with an empty journal to rejoin the log"
    )]
    JournalRolledBack(u64),
}
