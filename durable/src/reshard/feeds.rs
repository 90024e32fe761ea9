//! [`Feeds`]: builds the feeds, cursors and heads of the new shards from those of the old ones.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use greenroom::Failure;
use greenroom_protocols_core::sharding::shard_of;

use crate::shard::tail::feed_entries;
use crate::store::provenance::{ImportedCursor, Origin, Provenance, feed_id};
use crate::store::records::{
    FORMAT, FeedEntry, ShardKey, StoredCursor, StoredHead, Trim, decode, decode_feed_row, digest,
    encode, encode_into, feed_row,
};
use crate::wall_time::WallTime;

/// The size at which a row ends. It then has about as many entries as one from a tail.
const ROW_SIZE: usize = 1 << 10;

/// Receives the new shard, the key and the value of a record.
pub(super) type Emit<'a> = dyn FnMut(u32, &[u8], &[u8]) -> Result<(), Failure> + 'a;

#[derive(Default)]
pub(super) struct OldShard {
    pub(super) head: StoredHead,
    pub(super) tail: Vec<u8>,
    pub(super) cursors: BTreeMap<String, StoredCursor>,
    /// By projection, the new shards that have got its undelivered messages.
    pub(super) senders: BTreeMap<String, BTreeSet<u32>>,
    /// The offset of the next item to move.
    next: u64,
}

#[derive(Default)]
struct NewShard {
    offsets: Range<u64>,
    /// The entries that have no row yet.
    row: Vec<u8>,
    /// The latest time of an item.
    time: WallTime,
    /// In the order of the projections.
    cursors: Vec<StoredCursor>,
}

pub(super) struct Feeds {
    pub(super) old: Vec<OldShard>,
    new: Vec<NewShard>,
    /// The position of a name is the mark of its projection.
    projections: Vec<String>,
    /// A generation above those of all old shards.
    pub(super) generation: u64,
}

/// Returns those of `other_count` shards that share keys with `shard` of `count`. A shard is a
/// range of hashes.
const fn overlap(shard: usize, count: usize, other_count: usize) -> RangeInclusive<usize> {
    shard * other_count / count..=((shard + 1) * other_count - 1) / count
}

impl Feeds {
    pub(super) fn new(old_count: u32, new_count: u32) -> Self {
        Self {
            old: (0..old_count).map(|_| OldShard::default()).collect(),
            new: (0..new_count).map(|_| NewShard::default()).collect(),
            projections: Vec::new(),
            generation: 0,
        }
    }

    pub(super) fn new_shard_of(&self, key: &str) -> u32 {
        shard_of(key, self.new.len() as u32)
    }

    /// Starts the new feeds, once all old heads and cursors are known.
    pub(super) fn begin(&mut self) -> Result<(), Failure> {
        let old_count = self.old.len();
        let new_count = self.new.len();

        let mut generations = BTreeMap::new();
        for (shard, old) in self.old.iter_mut().enumerate() {
            old.next = old.head.feed_start;
            self.generation = self.generation.max(old.head.generation + 1);

            // Any of them may lack deleted items, which a rebuild must know.
            let successors = &mut self.new[overlap(shard, old_count, new_count)];
            let share = old.head.feed_start.div_ceil(successors.len() as u64);
            for successor in successors {
                successor.offsets.start += share;
            }

            for (name, cursor) in &old.cursors {
                let generation = *generations.entry(name.clone()).or_insert(cursor.generation);
                if generation != cursor.generation {
                    return Err(Failure::message(format!(
                        "a rebuild of the projection {name:?} has reached only some shards; repeat \
                         it on the old cluster, and export again"
                    )));
                }
            }
        }

        for (shard, new) in self.new.iter_mut().enumerate() {
            new.offsets.end = new.offsets.start;

            let predecessors = &self.old[overlap(shard, new_count, old_count)];
            for (name, &generation) in &generations {
                new.add_cursor(name, generation, predecessors);
            }
        }

        self.projections = generations.into_keys().collect();
        Ok(())
    }

    pub(super) fn move_row(
        &mut self,
        shard: u32,
        key: &[u8],
        value: &[u8],
        emit: &mut Emit<'_>,
    ) -> Result<(), Failure> {
        for (offset, entry) in decode_feed_row(key, value)? {
            self.move_entry(shard, offset, entry, emit)?;
        }
        Ok(())
    }

    /// Moves the entries in the tails, which follow all rows, and completes the new feeds.
    pub(super) fn move_tails(&mut self, emit: &mut Emit<'_>) -> Result<(), Failure> {
        for (shard, index) in (0..).zip(0..self.old.len()) {
            let old = &mut self.old[index];
            old.check_reached(shard, old.head.rows_end)?;

            let tail = std::mem::take(&mut old.tail);
            for (offset, entry) in feed_entries(&tail, old.head.rows_end) {
                self.move_entry(shard, offset, entry, emit)?;
            }
        }

        for (shard, new) in (0..).zip(&mut self.new) {
            new.end_row(shard, emit)?;
        }
        Ok(())
    }

    /// Moves the entry at `offset`, in parts that each projection has handled fully or not at all.
    fn move_entry(
        &mut self,
        shard: u32,
        offset: u64,
        entry: FeedEntry<'_>,
        emit: &mut Emit<'_>,
    ) -> Result<(), Failure> {
        let new_shard = self.new_shard_of(entry.entity);
        let old = &mut self.old[shard as usize];
        let new = &mut self.new[new_shard as usize];
        old.check_reached(shard, offset)?;

        let earlier = match entry.provenance {
            [] => Provenance::default(),
            encoded => decode(encoded)?,
        };

        let end = offset + entry.len();
        while old.next < end {
            let start = old.next;
            old.next = old.end_of_part(start, end);
            let len = old.next - start;

            let mut provenance = earlier.after(start - offset);
            provenance.handled_by.clear();
            for ((mark, name), cursor) in (0..).zip(&self.projections).zip(&mut new.cursors) {
                let is_handled = old.has_handled(name, start, &earlier);
                if is_handled && cursor.offset == new.offsets.end {
                    cursor.offset += len;
                } else if is_handled {
                    provenance.handled_by.push(mark);
                }
            }
            new.offsets.end += len;

            // Only a projection that has yet to pass the part needs its provenance.
            let mut cursors = new.cursors.iter();
            let is_awaited = cursors.any(|cursor| cursor.offset < new.offsets.end);
            let mut encoded = Vec::new();
            if is_awaited {
                let feed_id = feed_id(old.head.layout, shard);
                provenance.origins.push(Origin {
                    feed_id,
                    offset: start,
                });
                encoded = encode(&provenance);
            }

            let is_deletion = entry.is_deletion && old.next == end;
            let part = FeedEntry {
                first: entry.first + (start - offset),
                events: entry.events.min(len - u64::from(is_deletion)),
                is_deletion,
                provenance: &encoded,
                ..entry
            };
            encode_into(&part, &mut new.row);
            new.time = new.time.max(entry.time);
        }

        if new.row.len() >= ROW_SIZE {
            new.end_row(new_shard, emit)?;
        }
        Ok(())
    }

    /// Makes `trim` wait for the whole imported feed. That is not in the order of time, so the
    /// deletion of its start could otherwise take items that the retention must keep.
    pub(super) fn postpone(&self, trim: &mut Trim) {
        let new = &self.new[self.new_shard_of(&trim.entity) as usize];
        trim.offset = new.offsets.end;
        trim.time = trim.time.max(new.time);
    }

    /// Emits the heads and the cursors.
    pub(super) fn finish(&self, emit: &mut Emit<'_>) -> Result<(), Failure> {
        let heads: Vec<_> = self.old.iter().map(|old| &old.head).collect();
        let forgotten_until = heads.iter().filter_map(|head| head.forgotten_until).max();

        // Not a counter, because one export can be imported with several numbers of shards.
        let [hash, _] = digest(&encode(&(&heads, self.new.len())));
        let layout = (hash >> 33) as u32 | 1;

        for (shard, new) in (0..).zip(&self.new) {
            let head = StoredHead {
                format: FORMAT,
                feed_start: new.offsets.start,
                rows_end: new.offsets.end,
                generation: self.generation,
                forgotten_until,
                layout,
            };
            emit(shard, &ShardKey::Head.encode(), &encode(&head))?;

            let projections = (0..).zip(&self.projections);
            for ((mark, name), mut cursor) in projections.zip(new.cursors.clone()) {
                cursor.imported = Some(Arc::new(ImportedCursor {
                    mark,
                    offset: cursor.offset,
                    senders: self.senders(shard, name),
                    message_generation: self.generation,
                }));
                emit(shard, &ShardKey::Cursor(name).encode(), &cursor.encode())?;
            }
        }
        Ok(())
    }

    /// Returns the [`ImportedCursor::senders`] of the projection `name` in the new `shard`.
    fn senders(&self, shard: u32, name: &str) -> BTreeSet<u32> {
        let predecessors = &self.old[overlap(shard as usize, self.new.len(), self.old.len())];

        // The shards that the predecessors have themselves waited for since an earlier import.
        let cursors = predecessors
            .iter()
            .filter_map(|old| old.cursors.get(name)?.imported.as_ref());
        let awaited = cursors
            .flat_map(|cursor| &cursor.senders)
            .filter_map(|sender| self.old.get(*sender as usize));

        let shards = predecessors.iter().chain(awaited);
        shards
            .filter_map(|old| old.senders.get(name))
            .flatten()
            .copied()
            .collect()
    }
}

impl OldShard {
    fn check_reached(&self, shard: u32, offset: u64) -> Result<(), Failure> {
        let next = self.next;
        if next < offset {
            return Err(format!("item {next} of the feed of shard {shard} is missing").into());
        }
        Ok(())
    }

    /// Returns the offset of the first cursor after `start`, but at most `end`.
    fn end_of_part(&self, start: u64, end: u64) -> u64 {
        let stops = self.cursors.values().map(|cursor| cursor.offset);
        stops.filter(|stop| *stop > start).fold(end, u64::min)
    }

    /// Returns whether the projection `name` has handled the item at `offset`, in this feed or
    /// before an earlier import.
    fn has_handled(&self, name: &str, offset: u64, provenance: &Provenance) -> bool {
        self.cursors.get(name).is_some_and(|cursor| {
            offset < cursor.offset || provenance.is_handled(cursor.imported.as_deref())
        })
    }
}

impl NewShard {
    /// Adds the cursor of the projection `name`, which combines those in `predecessors`.
    fn add_cursor(&mut self, name: &str, generation: u64, predecessors: &[OldShard]) {
        let mut cursor = StoredCursor {
            generation,
            offset: self.offsets.start,
            cluster_id: predecessors
                .iter()
                .find_map(|old| old.cursors.get(name)?.cluster_id),
            ..StoredCursor::default()
        };

        for old in predecessors {
            let stored = old.cursors.get(name);
            // The keys of several shards are mixed, so an unfinished scan of states starts again.
            if stored.is_none_or(|stored| stored.scanned.is_some()) {
                cursor.scanned = Some(Arc::default());
            }

            let stored = stored.cloned().unwrap_or_default();
            cursor.is_paused |= stored.is_paused;
            cursor.deletions += stored.deletions;
            cursor.error = cursor.error.or(stored.error);

            // It has missed deleted items, which must still be reported.
            if stored.offset < old.head.feed_start {
                cursor.offset = 0;
            }
        }

        self.cursors.push(cursor);
    }

    fn end_row(&mut self, shard: u32, emit: &mut Emit<'_>) -> Result<(), Failure> {
        if !self.row.is_empty() {
            emit(shard, &feed_row(self.offsets.end), &self.row)?;
            self.row.clear();
        }
        Ok(())
    }
}
