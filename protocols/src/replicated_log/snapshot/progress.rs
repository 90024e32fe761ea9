//! [`Snapshots`]: a Raft replica's snapshot in progress, and the backlog that waits for it.

use std::collections::VecDeque;

use bytes::Bytes;
use greenroom_protocols_core::raft::{Body, ImmediateMessage, Message, Output, Raft};
use tokio::task::AbortHandle;

use super::schedule::SnapshotSchedule;
use super::store::SnapshotStore;

/// The size of the commands and reads that can wait for the state machine, in bytes. Beyond it, a
/// replica refuses requests and ignores the leader's entries, which bounds its memory.
pub(crate) const MAX_BACKLOG: u64 = 64 << 20;

/// The size that each waiting command or read adds to the backlog, apart from its data. It limits
/// their number, because the replica handles them in one go.
pub(crate) const REQUEST_OVERHEAD: u64 = 1 << 10;

/// A replica's snapshot in progress, and the work that waits for it.
pub(crate) struct Snapshots {
    pub(crate) store: SnapshotStore,
    pub(crate) schedule: SnapshotSchedule,
    /// The task that writes a snapshot. A second one would delete the chunks of the first.
    pub(crate) save: Option<AbortHandle>,
    /// Whether a snapshot from the leader is being decoded, or waits for that.
    pub(crate) is_restoring: bool,
    /// The `Apply` and `RestoreSnapshot` outputs that wait for the state machine.
    pub(crate) deferred: VecDeque<Output<Bytes>>,
    /// The size of the commands and reads that wait for the state machine, in bytes.
    pub(crate) backlog: u64,
    /// The index of the latest snapshot that Raft has adopted.
    pub(crate) latest_index: u64,
    /// Whether Raft would ignore a snapshot, because a follower is catching up.
    pub(crate) is_postponed: bool,
    /// The index of the last snapshot that this replica has written.
    pub(crate) saved_index: u64,
    /// The index up to which obsolete snapshots have been deleted, or `None` while that is done.
    pub(crate) cleaned_index: Option<u64>,
}

impl Snapshots {
    pub(crate) const fn new(store: SnapshotStore, schedule: SnapshotSchedule) -> Self {
        Self {
            store,
            schedule,
            save: None,
            is_restoring: false,
            deferred: VecDeque::new(),
            backlog: 0,
            latest_index: 0,
            is_postponed: false,
            saved_index: 0,
            cleaned_index: Some(0),
        }
    }

    pub(crate) fn observe(&mut self, raft: &Raft<Bytes>) {
        self.latest_index = raft.snapshot_index();
        self.is_postponed = raft.is_compaction_deferred();
    }

    pub(crate) const fn is_backlog_full(&self) -> bool {
        self.backlog > MAX_BACKLOG
    }

    /// Returns whether Raft may handle `message` now. If not, the leader retransmits it.
    pub(crate) const fn accepts(&self, message: &Message<Bytes>, lacks_room: bool) -> bool {
        match message.body {
            Body::Immediate(ImmediateMessage::AppendEntries { .. }) => !self.is_backlog_full(),
            // Installing another snapshot would delete the one that is being read.
            Body::Immediate(ImmediateMessage::InstallSnapshot(_)) => {
                !self.is_restoring && !lacks_room
            }
            _ => true,
        }
    }
}
