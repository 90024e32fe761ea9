//! The snapshots of an entity: when one is due, and how a large one is stored in parts.

use std::sync::Arc;

use greenroom_resilience::logging;

use super::preparation::Prepared;
use super::{Activation, run_user_code};
use crate::entity::host::EntityHost;
use crate::handle::OwnedShard;
use crate::shard::commit::Commit;
use crate::store::records::revision::floor_of;
use crate::store::records::{EntityKeys, StoredSnapshot, decode, encode};
use crate::wire::Refusal;

impl Activation {
    /// Adds a snapshot to `commit` if one is due. If it does not fit, returns the commits that
    /// store it afterward. Without a snapshot, loading is only slower.
    pub(crate) fn add_snapshot(
        &mut self,
        host: &EntityHost,
        key: &Arc<str>,
        prepared: &mut Prepared,
        commit: &mut Commit,
    ) -> Vec<Commit> {
        let interval = host.config().snapshot_interval;
        let revision = prepared.revision;

        // Counted from the floor, or each entity would get a snapshot with its first event.
        let floor = floor_of(revision);
        let intervals = |revision: u64| revision.saturating_sub(floor) / interval;
        let is_due = intervals(revision) > intervals(self.revision);
        let is_deleted = revision == prepared.marks.deleted;
        if !is_due || !self.instance.has_events() || is_deleted {
            return Vec::new();
        }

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
                return Vec::new();
            }
        };

        self.size.set_state(state.len());

        let keys = EntityKeys(key);
        let SnapshotCommits {
            parts: mut commits,
            mut last,
        } = SnapshotCommits::new(host, keys, revision, &state);
        if host.config().event_retention.is_some() {
            let first = prepared.marks.trimmed + 1;
            prepared.trim(key, first, self.instance.scope().now, &mut last);
        }

        let max_size = host.engine.settings.max_commit_size();
        if commits.is_empty() && commit.size + last.size <= max_size {
            commit.append(last);
        } else {
            commits.push(last);
        }
        commits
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
