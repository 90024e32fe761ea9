//! How a [`Replica`] writes down what its application has come to, so that the log can be cut.

use std::sync::{Arc, Weak};

use greenroom::ActorResult;
use greenroom::codec;
use greenroom_protocols_core::raft::{Input, SnapshotChunkRequest};

use super::error::StartError;
use super::host::{ReplicaContext, ReplicaHost};
use super::state_machine::StateMachine;
use crate::driver::DriverMsg;

/// After so many bytes of commands the application is written down, however few they are: entries
/// are in memory until then.
const SNAPSHOT_THRESHOLD_BYTES: u64 = 32 << 20;

/// When the application was written down.
#[derive(Debug)]
pub(super) struct SnapshotTracker {
    /// It is after so many entries.
    snapshot_every: u64,
    /// The last one that was in it.
    last_index: u64,
    /// How many bytes it had.
    last_size: u64,
    /// How many the commands have that came since.
    pub(super) bytes_since: u64,
    /// The last entry at which a snapshot was attempted.
    last_attempt_index: u64,
    /// Is there while it is being written. A second one would take the first off the disk.
    write_in_flight: Weak<()>,
}

impl SnapshotTracker {
    pub(super) fn new(snapshot_every: u64, last_index: u64) -> Self {
        Self {
            snapshot_every,
            last_index,
            last_size: 0,
            bytes_since: 0,
            last_attempt_index: last_index,
            write_in_flight: Weak::new(),
        }
    }

    /// Whether it is time to write it down again. A large one is not written for a few commands.
    pub(super) fn is_due(&self, applied: u64) -> bool {
        let is_due = applied - self.last_attempt_index >= self.snapshot_every
            || self.bytes_since >= self.last_size.max(SNAPSHOT_THRESHOLD_BYTES);
        is_due && self.write_in_flight.strong_count() == 0
    }
}

impl<A: StateMachine> ReplicaHost<A> {
    /// Writes the application down.
    pub(super) fn take_snapshot(&mut self, ctx: &mut ReplicaContext<A>) -> ActorResult {
        let index = self.applied_index;
        let state = match codec::encode(A::STATE_VERSION, &self.state_machine) {
            Ok(state) => state,
            Err(error) => {
                // Halting would stop every replica at the same entry. The entries still hold all data.
                tracing::error!(
                    replica = %ctx.myself().path(), index, %error,
                    "snapshot failed; the log is not compacted and grows until one succeeds"
                );
                (
                    self.snapshots.last_attempt_index,
                    self.snapshots.bytes_since,
                ) = (index, 0);
                return Ok(());
            }
        };
        let tracker = SnapshotTracker::new(self.snapshots.snapshot_every, index);
        let previous = std::mem::replace(&mut self.snapshots, tracker);
        self.snapshots.last_size = state.len() as u64;
        let write_guard = Arc::new(());
        self.snapshots.write_in_flight = Arc::downgrade(&write_guard);
        let (digest, write) = self
            .journal
            .save_snapshot(index, previous.last_index, state);
        ctx.pipe_to_self(write, move |result| {
            drop(write_guard);
            DriverMsg::Input(match result {
                Ok(Ok(())) => Input::SnapshotTaken { index, digest },
                _ => Input::PersistFailed(0),
            })
        })?;
        Ok(())
    }

    /// Reads a part of what was written, for another replica.
    pub(super) fn load_snapshot_chunk(
        &self,
        request: SnapshotChunkRequest,
        ctx: &mut ReplicaContext<A>,
    ) -> ActorResult {
        let chunk = self.journal.read_snapshot_chunk(&request);
        ctx.pipe_to_self(chunk, move |chunk| {
            let chunk = chunk.map_err(|error| error.to_string());
            let chunk = chunk.and_then(|chunk| chunk.map_err(|error| error.to_string()));
            let chunk = chunk.unwrap_or_else(|error| {
                tracing::error!(error, "a snapshot of a log can't be read");
                None
            });
            DriverMsg::Input(Input::SnapshotChunkLoaded(request, chunk))
        })?;
        Ok(())
    }

    /// Goes on from a snapshot that has come, whose last entry has this index.
    pub(super) async fn restore_snapshot(&mut self, last_index: u64) -> ActorResult {
        self.state_machine = match self.journal.load_state_machine().await {
            Err(StartError::Snapshot(error)) => return Err(self.halt(error)),
            other => other?,
        };
        self.applied_index = last_index;
        self.snapshots = SnapshotTracker::new(self.snapshots.snapshot_every, last_index);
        self.pending
            .on_applied(self.applied_index, &self.state_machine);
        Ok(())
    }
}
