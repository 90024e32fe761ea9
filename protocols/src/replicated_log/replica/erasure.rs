//! The replica's part in keeping deleted data out of backups and out of its own files.

use bytes::Bytes;
use greenroom::{Failure, Reply};
use greenroom_protocols_core::raft::{
    HardState, Input, PersistentState, Raft, SnapshotDigest, SnapshotMeta,
};

use super::io::{ReplicaContext, ReplicaHost};
use crate::replicated_log::any_state::AnyState;
use crate::replicated_log::error::ProposeError;

/// A copy of the state machine for a backup.
pub(crate) struct BackupFork {
    pub(crate) state: Box<dyn AnyState>,
    /// The description of its snapshot, without the digest.
    pub(crate) snapshot: SnapshotMeta,
    /// The state of a replica whose log is compacted up to that snapshot, but which lacks it.
    pub(crate) replica: PersistentState<Bytes>,
}

/// A request to delete old entries and snapshots, which is repeated until they are gone.
pub(crate) struct PurgeRequest {
    pub(crate) last_entry: u64,
    pub(crate) last_snapshot: u64,
    /// Whether they are gone.
    pub(crate) reply: Reply<Result<bool, ProposeError>>,
}

impl ReplicaHost {
    /// Returns `None` while a background task holds the state machine.
    pub(super) fn fork_for_backup(
        &self,
        raft: &Raft<Bytes>,
    ) -> Result<Option<BackupFork>, ProposeError> {
        if self.repair.is_state_lost() {
            return Err(ProposeError::NoLeader);
        }

        let fork = || {
            let state = self.state_machine.as_deref()?.fork_for_backup()?;
            let snapshot = raft.describe_snapshot(self.applied_index, SnapshotDigest::default())?;

            let group = self.journal.state().group;
            let members = snapshot.configuration.clone();
            let mut replica = PersistentState::bootstrap(group, raft.id().clone(), members);
            replica.compacted = snapshot.last_included;
            replica.hard_state = HardState {
                term: raft.term(),
                voted_for: None,
            };

            Some(BackupFork {
                state,
                snapshot,
                replica,
            })
        };
        Ok(fork())
    }

    /// Takes the next step toward what `request` asks for.
    pub(super) fn purge(
        &mut self,
        request: PurgeRequest,
        raft: &Raft<Bytes>,
        ctx: &mut ReplicaContext,
    ) -> Result<Option<Input<Bytes>>, Failure> {
        // A record is deleted only once all of its entries are compacted.
        let last_entry = self.journal.end_of_record(request.last_entry);
        let oldest_snapshot = self.journal.oldest_snapshot();
        if last_entry.is_none() && oldest_snapshot > request.last_snapshot {
            // The next tick deletes the directories of the snapshots.
            let is_cleaned = self.snapshots.cleaned_index >= Some(oldest_snapshot);
            request.reply.send(Ok(is_cleaned));
            return Ok(None);
        }
        request.reply.send(Ok(false));

        let last_entry = last_entry.unwrap_or_default();
        let needed_snapshot = last_entry.max(request.last_snapshot + 1);
        if raft.snapshot_index() >= needed_snapshot {
            return Ok(Some(Input::Compact(last_entry)));
        }

        if self.applied_index >= needed_snapshot && self.snapshots.save.is_none() {
            self.take_snapshot(ctx)?;
        }
        Ok(None)
    }
}
