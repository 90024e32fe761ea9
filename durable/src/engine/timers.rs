//! Timers: which parts of the queues to read, and what happens to the entries that are due.
//!
//! Besides the timers of entities and sagas, a queue has the expiries of records and the trims of
//! events. None of them is in memory before it is due.

use super::Engine;
use crate::delivery::queues::{DueTimers, UnreadSpan};
use crate::shard::commit::Commit;
use crate::shard::context::CommitContext;
use crate::shard::queue::dispatchable;
use crate::shard::state::Ownership;
use crate::store::Page;
use crate::store::records::{Position, Queued, ShardKey, Trim, decode};
use crate::wall_time::{Now, WallTime};
use crate::wire::Refusal;

/// What a read of an [`UnreadSpan`] has found.
pub(crate) struct DueEntries {
    entries: Vec<(Position, Queued)>,
    /// What is left of the span.
    rest: Option<UnreadSpan>,
}

impl DueEntries {
    /// Decodes a page with the `due` entries of `span`, and one with the first `later` entry.
    pub(crate) fn decode(span: UnreadSpan, due: &Page, later: &Page) -> Result<Self, Refusal> {
        let mut entries = Vec::new();
        for (key, value) in &due.records {
            entries.push((position_of(key)?, decode(value)?));
        }

        let next = match (entries.last(), later.records.first()) {
            (Some((last, _)), _) if due.has_more => Some(last.successor()),
            (_, Some((key, _))) => Some(position_of(key)?),
            (_, None) => None,
        };
        let rest = next.map(|first| UnreadSpan { first, ..span });
        Ok(Self { entries, rest })
    }

    pub(crate) fn trims_mut(&mut self) -> impl Iterator<Item = &mut Trim> {
        self.entries
            .iter_mut()
            .filter_map(|(_, entry)| match entry {
                Queued::Trim(trim) => Some(trim),
                _ => None,
            })
    }
}

fn position_of(key: &[u8]) -> Result<Position, Refusal> {
    match ShardKey::decode(key)? {
        ShardKey::Queue(position) => Ok(position),
        _ => Err(Refusal::failed(
            "the store returned a key outside the range",
        )),
    }
}

impl Engine {
    /// Returns as many due timers of `partition` as the dispatcher has room for. Each span must be
    /// passed to [`on_timers_read`](Self::on_timers_read) or
    /// [`on_timers_failed`](Self::on_timers_failed), after which the caller must poll again.
    pub(crate) fn poll_timers(&mut self, wall_time: WallTime, partition: usize) -> DueTimers {
        let wanted = self.dispatcher.timers_wanted(partition);
        self.queues.take_due(partition, wall_time, wanted)
    }

    pub(crate) fn on_timers_read(
        &mut self,
        now: Now,
        ownership: Ownership,
        due: DueEntries,
    ) -> Result<(), Refusal> {
        self.check_owned(ownership)?;

        for (position, entry) in due.entries {
            self.on_due(now, ownership, position, entry)?;
        }
        if let Some(rest) = due.rest {
            self.queues.mark_unread(ownership.shard, rest);
        }
        Ok(())
    }

    pub(crate) fn on_timers_failed(&mut self, ownership: Ownership, span: UnreadSpan) {
        if self.check_owned(ownership).is_ok() {
            self.queues.mark_unread(ownership.shard, span);
        }
    }

    fn on_due(
        &mut self,
        now: Now,
        ownership: Ownership,
        position: Position,
        entry: Queued,
    ) -> Result<(), Refusal> {
        let key = ShardKey::Queue(position).encode();
        let is_deleted = self.shards.owned(ownership)?.unwritten(&key) == Some(&None);
        if is_deleted {
            return Ok(());
        }

        let mut commit = Commit::default();
        match entry {
            // The commit of its handler deletes it.
            Queued::Message { .. } => {
                if let Some((route, timer)) = dispatchable(ownership.shard, position, entry) {
                    self.dispatch_stored(now, route, timer);
                }
                return Ok(());
            }
            Queued::Expiry(keys) => {
                for key in keys {
                    commit.delete(key.into());
                }
            }
            Queued::ListExpiry(prefix, numbers) => {
                for number in numbers {
                    commit.delete([&prefix, &number.to_be_bytes()[..]].concat());
                }
            }
            Queued::Trim(trim) => {
                self.report_held_erasure(now, ownership, &trim);
                let slowest = self.projections.slowest_offset(ownership.shard);
                let feed = self.shards.feed_mut(ownership)?;
                let context = CommitContext::new(&self.settings, &self.ids, ownership, now.wall);
                context.trim(&mut commit, feed, slowest, trim);
            }
        }

        commit.delete(key);
        self.store(now, ownership, commit);
        Ok(())
    }
}
