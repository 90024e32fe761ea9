//! Inputs to the Raft state machine.

use std::sync::Arc;

use super::id::ReplicaId;
use super::membership_config::Configuration;
use super::message::Message;
#[cfg(doc)]
use super::output::Output;
use super::output::SnapshotChunkRequest;
use super::repair::Integrity;
use super::snapshot::SnapshotDigest;
use crate::Health;

/// An input to [`Raft`](super::Raft).
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Input<C> {
    /// A message arrived from another replica.
    Received(Message<C>),
    /// All writes up to and including this sequence number are durable.
    Persisted(u64),
    /// The write with this sequence number failed or may have failed. The replica halts, because
    /// the contents of the disk are now unknown.
    PersistFailed(u64),
    /// Proposes a command. The outcome is reported under `id` in [`Output::Apply`],
    /// [`Output::Refused`] or [`Output::Unknown`].
    Propose {
        /// The request ID, chosen by the host.
        id: u64,
        /// The size of the command, in bytes.
        size: u32,
        /// The command to replicate.
        command: C,
    },
    /// Requests a linearizable read, using ReadIndex or the leader lease. The outcome is reported
    /// under the given request ID in [`Output::ReadsReady`], [`Output::Refused`] or
    /// [`Output::Unknown`].
    Read(u64),
    /// Changes the membership using joint consensus. The outcome is reported under `id` in
    /// [`Output::Apply`] once the change is complete, or in [`Output::Refused`] or
    /// [`Output::Unknown`].
    ChangeMembership {
        /// The request ID, chosen by the host.
        id: u64,
        /// The complete new membership, including unchanged members.
        members: Configuration,
    },
    /// Transfers leadership to the given voter. Either this replica [steps
    /// down](super::Event::SteppedDown), or the transfer [fails](super::Event::TransferFailed)
    /// because the target does not take over in time.
    TransferLeader(ReplicaId),
    /// Sets the health of this replica's node. A leader transfers the leadership to a voter that it
    /// [yields to](Health::yields_to), if there is one. Default: healthy.
    SetHealth(Health),
    /// The host has durably stored a snapshot of the state machine, so the log can be compacted.
    /// Ignored if a later snapshot exists or the entry at `index` has not been applied.
    ///
    /// The host must also keep the previous snapshot, which may still be in transfer to a follower.
    SnapshotTaken {
        /// The index of the last entry included in the snapshot.
        index: u64,
        /// The length and checksum of the snapshot data.
        digest: SnapshotDigest,
    },
    /// Compacts the log up to this index and releases the previous snapshot, which are otherwise
    /// kept for followers that lag. Ignored unless the latest snapshot includes the entry, and
    /// while a follower that is catching up needs it.
    Compact(u64),
    /// Reports damage to the state machine or its snapshot, while the journal is intact. The
    /// replica keeps voting and storing entries. A repair ends with [`Output::RestoreSnapshot`],
    /// and needs another voter whose state is intact. A restart forgets the damage.
    SetIntegrity(Integrity),
    /// Drops applied commands from memory. A follower that needs one of them later gets it through
    /// [`Output::LoadAndSend`].
    EvictCommands {
        /// The index of the last entry to evict. Entries that have not been applied are kept.
        index: u64,
        /// The size of the smallest command to evict, in bytes.
        min_size: u32,
    },
    /// The response to [`Output::LoadSnapshotChunk`], with `None` if the snapshot no longer exists.
    ///
    /// If the missing snapshot is the latest one, the leader [halts](super::Event::Halted), because
    /// it could not recover from its journal after a restart.
    SnapshotChunkLoaded(SnapshotChunkRequest, Option<Arc<[u8]>>),
}
