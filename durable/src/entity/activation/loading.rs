//! How an [`Activation`] turns the stored records of an entity into its state.

use std::ops::{ControlFlow, Range};

use greenroom::codec::CodecError;
use tokio::time::Instant;

use super::snapshots::join_parts;
use super::{Activation, run_user_code};
use crate::entity::host::EntityHost;
use crate::handle::OwnedShard;
use crate::store::records::revision::jump_before;
use crate::store::records::{EntityKeys, StateKey, StoredEvent, StoredSnapshot, decode, successor};
use crate::wire::Refusal;

/// The most records in one page of a load, besides the events between two snapshots.
pub(crate) const PAGE_LEN: u64 = 512;

pub(crate) enum Loaded {
    Ready(Box<Activation>),
    /// The snapshot has this version, for which there is no migration.
    Unmigrated {
        version: u32,
    },
}

impl Activation {
    /// Reads the entity `key`. Its earlier commits must be acknowledged. It fails if it has not
    /// begun by the `deadline`. Later, it continues, because the next caller needs it too.
    pub(crate) async fn load(
        host: &EntityHost,
        shard: &OwnedShard,
        key: &str,
        deadline: Option<Instant>,
    ) -> Result<Loaded, Refusal> {
        let keys = EntityKeys(key);
        let limit = PAGE_LEN.saturating_add(host.config().min_snapshot_interval()) as usize;
        let mut range = keys.state();
        let scan = |range: &Range<_>, deadline| {
            shard.scan_with_skip(range.clone(), limit, Some(keys.skip()), deadline)
        };

        // First, to share a call to the store with the reads that the caller has started.
        let mut next_page = scan(&range, deadline);
        let mut this = Self::new(run_user_code(|| (host.factory)(key))?);

        loop {
            let page = next_page.await?;
            for (record, value) in &page.records {
                let record = keys.decode(record)?;
                let joined = match record {
                    StateKey::Snapshot => join_parts(shard, keys, value).await?,
                    _ => None,
                };

                let describe = format_args!("entity {}/{key}", host.name());
                let mut restore = || this.restore(record, joined.as_ref().unwrap_or(value));
                let next = run_user_code(|| restore().map_err(|error| error.in_record(describe)))?;
                if let ControlFlow::Break(version) = next {
                    return Ok(Loaded::Unmigrated { version });
                }
            }

            match page.records.last() {
                Some((last, _)) if page.has_more => range.start = successor(last),
                _ => break,
            }

            // The events that the state already includes need not be read.
            if range.start > keys.snapshot() {
                range.start = range.start.max(keys.event(this.revision + 1));
            }
            next_page = scan(&range, None);
        }

        this.compute_digest()?;
        Ok(Loaded::Ready(this))
    }

    /// Applies a stored record. Breaks with the version of a snapshot that has no migration.
    pub(crate) fn restore(
        &mut self,
        key: StateKey<'_>,
        value: &[u8],
    ) -> Result<ControlFlow<u32>, CodecError> {
        match key {
            StateKey::Timer(name, position) => {
                let timers = &mut self.instance.scope().timers;
                timers.insert(name.to_owned(), position);
            }
            StateKey::Task(name, position) => {
                self.instance.scope().pending_tasks.restore(name, position);
            }
            StateKey::Marks => {
                self.marks = decode(value)?;
                self.revision = self.marks.deleted;

                // The records of the tasks come before this one.
                let tasks = &mut self.instance.scope().pending_tasks;
                tasks.forget_outlived(self.marks);
            }
            StateKey::Jump(floor) => self.jumps.push((floor, decode(value)?)),
            StateKey::Snapshot => {
                let StoredSnapshot {
                    revision, state, ..
                } = decode(value)?;
                self.revision = revision;
                self.size.set_state(state.len());
                self.snapshot.on_stored(revision, state.len());

                let restored = self.instance.restore(state);
                return restored.map_err(|error| {
                    CodecError::new(format!(
                        "the snapshot: {error}; if the state has changed, raise `STATE_VERSION` or \
                         correct `migrate_state`"
                    ))
                });
            }
            StateKey::Skip => {}
            StateKey::Event(number) if number <= self.revision => {}
            StateKey::Event(number) if self.predecessor(number) == self.revision => {
                let replayed = self.instance.replay(StoredEvent::decode(value)?.event);
                replayed.map_err(|error| error.in_record(format_args!("event {number}")))?;
                self.revision = number;
                self.size.add_event(value.len());
                self.snapshot.on_event(value.len());
            }
            StateKey::Event(_) => return Err(self.missing_event()),
        }

        Ok(ControlFlow::Continue(()))
    }

    /// Returns the revision that the event `number` was applied to.
    fn predecessor(&self, number: u64) -> u64 {
        let Some(floor) = jump_before(number) else {
            return number - 1;
        };

        let jump = self.jumps.iter().find(|(other, _)| *other == floor);
        jump.map_or(self.marks.deleted, |(_, revision)| *revision)
    }

    pub(crate) fn missing_event(&self) -> CodecError {
        let number = self.revision + 1;
        CodecError::new(format!("event {number} is missing from the store"))
    }
}
