//! The snapshots of an entity: when one is due, and how a large one is stored in parts.
//!
//! # Design
//!
//! At a fixed interval, the snapshots of a state that grows would take quadratic time and space. So
//! by default one is *deferred* until the events since the last one are as large as that. Snapshots
//! then cost no more than their events, and a load reads at most twice the last snapshot.
//!
//! A retention deletes only the events that a snapshot includes, and the entity may get no further
//! command. So it then has an entry in the queue, which takes a deferred snapshot when it is due.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use greenroom_resilience::logging;
use serde::{Deserialize, Serialize};

use super::preparation::Prepared;
use super::{Activation, run_user_code};
use crate::entity::host::EntityHost;
use crate::handle::OwnedShard;
use crate::shard::commit::Commit;
use crate::store::records::revision::floor_of;
use crate::store::records::{EntityKeys, Marks, StoredSnapshot, Trim, decode, digest, encode};
use crate::wall_time::WallTime;
use crate::wire::Refusal;

/// What an event costs a load besides its bytes: its key and its row.
const EVENT_OVERHEAD: usize = 64;

/// The longest time for which a snapshot is deferred if the type has a retention.
const MAX_DEFERRAL: Duration = Duration::from_hours(1);

/// What decides when an entity gets its next snapshot. It is kept only in memory.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct LastSnapshot {
    revision: u64,
    /// The bytes of further events for which the next one waits.
    remaining_size: usize,
    /// Whether the queue is known to have an entry for a deferred snapshot.
    is_scheduled: bool,
}

impl LastSnapshot {
    pub(crate) const fn on_stored(&mut self, revision: u64, size: usize) {
        self.revision = revision;
        self.remaining_size = size;
    }

    pub(super) const fn on_event(&mut self, size: usize) {
        self.remaining_size = self.remaining_size.saturating_sub(size + EVENT_OVERHEAD);
    }
}

/// Returns whether an interval between snapshots ends after the revision `from`, and by `to`.
fn ends_interval(host: &EntityHost, from: u64, to: u64) -> bool {
    // Counted from the floor, or each entity would get a snapshot with its first event.
    let floor = floor_of(to);
    let interval = host.config().min_snapshot_interval();
    let intervals = |revision: u64| revision.saturating_sub(floor) / interval;
    intervals(to) > intervals(from)
}

/// Returns the next of the times at which the entity `key` takes a deferred snapshot.
///
/// An entity that is loaded again does not know of its entry, and adds another. Those that are due
/// together share one snapshot. The times depend on the key, so that entities take turns.
fn end_of_deferral(key: &str, now: WallTime) -> WallTime {
    let period = MAX_DEFERRAL.as_secs();
    let [hash, _] = digest(key.as_bytes());
    let seconds = now.as_millis() / 1_000;

    let elapsed = (seconds + hash % period) % period;
    WallTime::from_millis((seconds + period - elapsed) * 1_000)
}

impl OwnedShard {
    /// Adds the entry for a deferred snapshot of the entity `key` to `commit`.
    pub(crate) fn schedule_snapshot(&self, commit: &mut Commit, key: &Arc<str>) {
        let record = EntityKeys(key).snapshot();
        let due = end_of_deferral(key, self.engine.wall_time());
        self.context().schedule_check(commit, key, &record, due);
    }
}

impl Activation {
    /// Adds a snapshot to `commit` if one is due. Returns the commits that must follow it, as for a
    /// snapshot that does not fit. Without a snapshot, loading is only slower.
    pub(crate) fn add_snapshot(
        &mut self,
        host: &EntityHost,
        shard: &OwnedShard,
        key: &Arc<str>,
        prepared: &mut Prepared,
        commit: &mut Commit,
    ) -> Vec<Commit> {
        let revision = prepared.revision;
        let is_due = ends_interval(host, self.revision, revision);
        let is_deleted = revision == prepared.marks.deleted;
        if !is_due || !self.instance.has_events() || is_deleted {
            return Vec::new();
        }

        let config = host.config();
        if config.snapshot_interval.is_none() && self.snapshot.remaining_size > 0 {
            if config.keeps_events() || self.snapshot.is_scheduled {
                return Vec::new();
            }

            let mut entry = Commit::default();
            shard.schedule_snapshot(&mut entry, key);
            self.snapshot.is_scheduled = true;
            return vec![entry];
        }

        let now = self.instance.scope().now;
        let Some(SnapshotCommits { mut parts, last }) =
            self.take_snapshot(host, key, revision, &mut prepared.marks, now)
        else {
            return Vec::new();
        };

        let max_size = host.engine.settings.max_commit_size();
        if parts.is_empty() && commit.size + last.size <= max_size {
            commit.append(last);
        } else {
            parts.push(last);
        }
        parts
    }

    /// Returns the commits of a snapshot that has been deferred, now that its entry is due.
    pub(crate) fn take_deferred_snapshot(
        &mut self,
        host: &EntityHost,
        key: &Arc<str>,
    ) -> Vec<Commit> {
        self.snapshot.is_scheduled = false;
        let last = self.snapshot.revision.max(self.marks.deleted);
        if !self.instance.has_events() || !ends_interval(host, last, self.revision) {
            return Vec::new();
        }

        let mut marks = self.marks;
        let now = host.engine.wall_time();
        let Some(SnapshotCommits { mut parts, last }) =
            self.take_snapshot(host, key, self.revision, &mut marks, now)
        else {
            return Vec::new();
        };

        self.marks = marks;
        parts.push(last);
        parts
    }

    /// Encodes the state, which has `revision`. The activation is invalid unless the commits are
    /// accepted.
    fn take_snapshot(
        &mut self,
        host: &EntityHost,
        key: &Arc<str>,
        revision: u64,
        marks: &mut Marks,
        now: WallTime,
    ) -> Option<SnapshotCommits> {
        let state = match run_user_code(|| self.instance.encode_state()) {
            Ok(state) => state,
            Err(refusal) => {
                if let Some(suppressed) = host.engine.admit_warning("snapshot") {
                    let entity_type = &**host.name();
                    let key = &**key;
                    let error = refusal.text();
                    logging::warn!(
                        entity_type,
                        key,
                        error,
                        suppressed,
                        "snapshot failed; the events are kept"
                    );
                }
                return None;
            }
        };

        self.size.set_state(state.len());
        self.snapshot.on_stored(revision, state.len());

        let mut commits = SnapshotCommits::new(host, EntityKeys(key), revision, &state);
        if !host.config().keeps_events() {
            marks.trim(key, marks.trimmed + 1..=revision, now, &mut commits.last);
        }
        Some(commits)
    }
}

impl Marks {
    /// Schedules the deletion of `events`, which end with the current revision of the entity `key`.
    pub(super) fn trim(
        &mut self,
        key: &Arc<str>,
        events: RangeInclusive<u64>,
        time: WallTime,
        commit: &mut Commit,
    ) {
        let (first, last) = events.into_inner();
        self.trimmed = last;
        commit.put(EntityKeys(key).marks(), encode(self));

        commit.schedule_trim(Trim {
            entity: Arc::clone(key),
            events: first..last + 1,
            offset: 0,
            time,
            is_deletion: last == self.deleted,
        });
    }
}

/// The commits that store a snapshot, in their order.
pub(crate) struct SnapshotCommits {
    /// Empty unless the state is too large for `last`.
    pub(crate) parts: Vec<Commit>,
    pub(crate) last: Commit,
}

impl SnapshotCommits {
    pub(crate) fn new(
        host: &EntityHost,
        keys: EntityKeys<'_>,
        revision: u64,
        state: &[u8],
    ) -> Self {
        // Half, which leaves room for the keys.
        let part_size = (host.engine.settings.max_commit_size() / 2).max(1);
        let is_inline = state.len() <= part_size;

        let mut parts = Vec::new();
        if !is_inline {
            for (index, part) in (0..).zip(state.chunks(part_size)) {
                let mut commit = Commit::default();
                commit.put(keys.part(revision, index), part.to_vec());
                parts.push(commit);
            }
        }

        let inline: &[u8] = if is_inline { state } else { &[] };
        let record = snapshot_record(revision, parts.len() as u32, inline);

        // The writes of a shard are applied in order, so the parts are there before this record.
        let mut last = Commit::default();
        last.put(keys.snapshot(), record);
        last.put(keys.skip(), keys.event(revision + 1));
        last.delete_range(keys.part(0, 0)..keys.part(revision, 0));

        Self { parts, last }
    }
}

impl Commit {
    pub(crate) fn delete_snapshot(&mut self, keys: EntityKeys<'_>) {
        self.delete(keys.snapshot());
        self.delete(keys.skip());
        self.delete_range(keys.part(0, 0)..keys.part(u64::MAX, 0));
    }
}

pub(super) fn snapshot_record(revision: u64, parts: u32, state: &[u8]) -> Vec<u8> {
    encode(&StoredSnapshot {
        revision,
        parts,
        state,
    })
}

/// Returns the record `snapshot` with the state from its parts, if it has any.
pub(super) async fn join_parts(
    shard: &OwnedShard,
    keys: EntityKeys<'_>,
    snapshot: &[u8],
) -> Result<Option<Vec<u8>>, Refusal> {
    let StoredSnapshot {
        revision, parts, ..
    } = decode(snapshot)?;

    let mut state = Vec::new();
    for index in 0..parts {
        let Some(part) = shard.get(keys.part(revision, index)).await? else {
            return Err(Refusal::failed(format_args!(
                "part {index} of the snapshot of {}/{} is missing",
                shard.engine.name(),
                keys.0
            )));
        };
        state.extend(part);
    }

    Ok((parts > 0).then(|| snapshot_record(revision, 0, &state)))
}
