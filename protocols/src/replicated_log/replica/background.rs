//! The tasks that a Raft replica runs off its actor: taking and restoring snapshots, and reading
//! entries and snapshot chunks for followers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use greenroom::{ActorResult, Failure};
use greenroom_protocols_core::raft::{Input, Output, Raft, SnapshotChunkRequest, SnapshotMeta};
use greenroom_resilience::logging;
use tokio::sync::oneshot;

use super::entry_loader::LoaderStep;
use super::io::{Background, ReplicaContext, ReplicaHost};
use crate::host::DriverMsg;
use crate::replicated_log::any_state::AnyState;
use crate::replicated_log::error::StartError;
use crate::replicated_log::snapshot::damage::Damage;
use crate::replicated_log::snapshot::store::Saved;

impl ReplicaHost {
    /// Moves the state machine to a task that writes a snapshot, if one is due.
    pub(super) fn snapshot_if_due(&mut self, ctx: &mut ReplicaContext) -> ActorResult {
        let index = self.applied_index;
        let snapshots = &mut self.snapshots;
        let is_due = snapshots.schedule.is_due()
            && snapshots.save.is_none()
            && !snapshots.is_postponed
            && !self.repair.is_state_lost()
            && index > snapshots.latest_index;

        if !is_due {
            return Ok(());
        }
        let Some(state_machine) = self.state_machine.take() else {
            return Ok(());
        };

        snapshots.schedule.reset();
        let (release, released) = oneshot::channel();
        let myself = ctx.myself();
        ctx.spawn_task(async move {
            // If the state machine panics, `save` reports it.
            if let Ok(state_machine) = released.await {
                let message = Background::into_message(Ok(Background::Released(state_machine)));
                let _ = myself.tell(message).timeout(Duration::MAX).await;
            }
        })?;

        let store = snapshots.store.clone();
        let save = store.save(state_machine, release, snapshots.latest_index, index);
        snapshots.save = Some(ctx.pipe_until_stop(save, move |result| match result {
            Ok(Err(_)) => DriverMsg::Input(Input::PersistFailed(0)),
            Ok(Ok(saved)) => Background::into_message(Ok(Background::Saved(index, saved))),
            Err(panic) => Background::into_message(Err(panic)),
        })?);

        Ok(())
    }

    pub(super) fn handle_background(
        &mut self,
        result: Background,
        raft: &Raft<Bytes>,
        ctx: &mut ReplicaContext,
    ) -> Result<Option<Input<Bytes>>, Failure> {
        self.snapshots.observe(raft);
        match result {
            Background::Released(state_machine) => self.resume(state_machine, ctx)?,
            Background::Saved(index, Ok(Saved { digest, cost })) => {
                self.snapshots.save = None;
                self.snapshots.saved_index = index;
                self.snapshots.schedule.set_size(digest.length, cost);
                self.logger.snapshot_taken(index, digest.length);
                return Ok(Some(Input::SnapshotTaken { index, digest }));
            }
            Background::Saved(index, Err(error)) => {
                self.snapshots.save = None;
                // Halting would stop every replica at the same entry. The entries still hold all
                // data.
                logging::error!(
                    replica = %ctx.myself().path(), index, %error,
                    "snapshot failed; the log is not compacted and grows until one succeeds"
                );
            }
            Background::Restored(_, Err(StartError::Snapshot(error))) => {
                return Err(self.halt(error));
            }
            Background::Restored(index, loaded) => {
                let loaded = loaded?;
                self.snapshots.schedule.on_loaded(&loaded);
                self.applied_index = index;
                self.snapshots.is_restoring = false;
                self.logger.snapshot_installed(index);

                if self.repair.on_restored() {
                    logging::info!(log = &*self.logger.group, "the damaged state is repaired");
                }

                self.resume(loaded.state, ctx)?;
            }
            Background::Cleaned(index) => self.snapshots.cleaned_index = Some(index),
            Background::EntriesRead(index, mut entries) => {
                if !entries.iter().any(|entry| entry.id.index == index) {
                    if index > self.journal.state().compacted.index {
                        let reason = format!("entry {index} is missing");
                        return Err(StartError::JournalIncomplete(reason).into());
                    }
                    entries.clear();
                }

                self.entry_loader.on_read(entries);
                self.advance_entry_loader(ctx)?;
            }
            Background::ChunkDamaged(request, damage) => {
                // An older snapshot may have been deleted while it was read.
                if request.snapshot.last_included.index != raft.snapshot_index() {
                    return Ok(Some(Input::SnapshotChunkLoaded(request, None)));
                }
                self.repair.record(damage);
                return self.report_damage(raft);
            }
            Background::Verified(verified) => {
                self.on_verified(verified);
                return self.report_damage(raft);
            }
            Background::Failed(failure) => return Err(failure),
        }

        Ok(None)
    }

    /// Starts to delete the files of earlier snapshots, unless a follower may be receiving one.
    pub(super) fn remove_obsolete_snapshots(
        &mut self,
        raft: &Raft<Bytes>,
        ctx: &mut ReplicaContext,
    ) -> ActorResult {
        let snapshots = &mut self.snapshots;
        let is_unused = !raft.is_compaction_deferred()
            && !snapshots.is_restoring
            // Otherwise, Raft has adopted a snapshot that it has not begun to persist.
            && self.journal.snapshot_index() == raft.snapshot_index();
        if !is_unused {
            return Ok(());
        }

        // Raft may have ignored the last snapshot that was saved.
        let latest = self.journal.snapshot_index();
        let last = latest.max(snapshots.saved_index);

        // `cleaned_index` is `None` during a removal, so that only one runs at a time.
        if let Some(cleaned) = snapshots.cleaned_index.take_if(|index| *index < last) {
            let remove = snapshots.store.clone().remove_obsolete(latest, Some(last));
            ctx.pipe_until_stop(remove, move |result| {
                let index = result.and_then(|removed| {
                    let is_done = removed?;
                    Ok(if is_done { last } else { cleaned })
                });
                Background::into_message(index.map(Background::Cleaned))
            })?;
        }

        Ok(())
    }

    /// Takes `state_machine` back from a background task, and does the work that waited for it.
    fn resume(
        &mut self,
        state_machine: Box<dyn AnyState>,
        ctx: &mut ReplicaContext,
    ) -> ActorResult {
        self.pending.on_applied(self.applied_index, &*state_machine);
        self.state_machine = Some(state_machine);
        self.snapshots.backlog = 0;

        for output in std::mem::take(&mut self.snapshots.deferred) {
            match output {
                Output::Apply(committed) => self.apply(committed, ctx)?,
                Output::RestoreSnapshot(snapshot) => self.restore_snapshot(snapshot, ctx)?,
                _ => unreachable!("only outputs for the state machine are deferred"),
            }
        }

        Ok(())
    }

    /// Sends the messages whose evicted commands have been read, and starts the next read.
    pub(super) fn advance_entry_loader(&mut self, ctx: &mut ReplicaContext) -> ActorResult {
        while let Some(step) = self.entry_loader.next_step() {
            match step {
                LoaderStep::Send(message) => self.send_raft(message, ctx)?,
                LoaderStep::Read(index) => {
                    ctx.pipe_until_stop(self.journal.read_entries(index), move |result| {
                        let read =
                            result.and_then(|entries| Ok(Background::EntriesRead(index, entries?)));
                        Background::into_message(read)
                    })?;
                }
            }
        }

        Ok(())
    }

    /// Reads a snapshot chunk in the background, to send it to a follower.
    pub(super) fn load_snapshot_chunk(
        &self,
        request: SnapshotChunkRequest,
        ctx: &mut ReplicaContext,
    ) -> ActorResult {
        let read = self.snapshots.store.clone().read_chunk(request.clone());
        ctx.pipe_until_stop(read, move |result| {
            if let Ok(Err(StartError::JournalIncomplete(reason))) = result {
                let damaged = Background::ChunkDamaged(request, Damage::of_file(reason));
                return Background::into_message(Ok(damaged));
            }

            let chunk = result
                .map_err(|error| error.to_string())
                .and_then(|chunk| chunk.map_err(|error| error.to_string()))
                .unwrap_or_else(|error| {
                    logging::error!(error, "failed to read a Raft snapshot chunk for a follower");
                    None
                });
            DriverMsg::Input(Input::SnapshotChunkLoaded(request, chunk))
        })?;

        Ok(())
    }

    /// Starts to replace the state machine with a `snapshot` from the leader, or defers that while
    /// a background task holds the state machine.
    pub(super) fn restore_snapshot(
        &mut self,
        snapshot: Arc<SnapshotMeta>,
        ctx: &mut ReplicaContext,
    ) -> ActorResult {
        let snapshots = &mut self.snapshots;
        let Some(previous) = self.state_machine.take() else {
            snapshots
                .deferred
                .push_back(Output::RestoreSnapshot(snapshot));
            return Ok(());
        };

        // An older snapshot is now useless, and would keep the previous state in memory.
        if let Some(save) = snapshots.save.take() {
            save.abort();
        }

        let index = snapshot.last_included.index;
        let load = snapshots.store.clone().restore(snapshot, previous);
        ctx.pipe_until_stop(load, move |result| {
            Background::into_message(result.map(|loaded| Background::Restored(index, loaded)))
        })?;

        Ok(())
    }
}
