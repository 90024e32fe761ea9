//! [`Tail`]: the entries of the feed, the replies and the expiries that have no record yet.
//!
//! # Design
//!
//! A write rarely has two commands of one shard, so a record for each of these would double or
//! triple the cost of a command. They are instead appended to the tail of the shard, which a store
//! does once for all shards of a call. The owner has a copy, so only its successor reads it.
//!
//! A *checkpoint* turns a tail into one row of the feed and one or two entries of the queue. By
//! then, nearly all of its replies are no longer needed, and are dropped.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use super::commit::Commit;
use crate::store::records::{
    CallId, FeedEntry, Position, Queued, ShardKey, TailEntry, encode, encode_into, feed_row,
};
use crate::wall_time::WallTime;

/// The size at which a tail gets a checkpoint. Its row of the feed then has about 50 entries, and
/// is too small for PostgreSQL to compress.
const MAX_SIZE: usize = 3 << 10;

/// The time after which a reply or an expiry causes a checkpoint, so that none stays forever.
pub(crate) const MAX_TAIL_AGE: Duration = Duration::from_secs(30);

/// The most time by which an expiry is delayed to share an entry of the queue.
const MAX_EXPIRY_DELAY: Duration = Duration::from_hours(1);

#[derive(Default)]
pub(crate) struct Tail {
    /// Valid entries, including those that are not durable yet.
    bytes: Vec<u8>,
    /// The host's uptime at the first reply or expiry.
    since: Option<Duration>,
    /// The number of the record that its replies get if they outlast it.
    number: u64,
    last_number: u64,
    /// The number of remembered calls in each record of replies.
    records: BTreeMap<u64, usize>,
}

/// Returns the entries of the feed in `tail`, which begin at `offset`, each with its offset.
pub(crate) fn feed_entries(
    tail: &[u8],
    mut offset: u64,
) -> impl Iterator<Item = (u64, FeedEntry<'_>)> {
    TailEntry::decode_all(tail).filter_map(move |entry| {
        let Ok(TailEntry::Feed(entry)) = entry else {
            return None;
        };

        let start = offset;
        offset += entry.len();
        Some((start, entry))
    })
}

/// Joins the `expiries` of a tail that are due at about the same time. Returns the keys of each
/// list, with the latest of their due times.
pub(crate) fn join_expiries(mut expiries: Vec<(WallTime, &[u8])>) -> Vec<(WallTime, Vec<Bytes>)> {
    expiries.sort_by_key(|(due, _)| *due);

    let mut lists = Vec::new();
    let mut rest = &expiries[..];
    while let Some((first_due, _)) = rest.first() {
        let len = rest.partition_point(|(due, _)| due.since(*first_due) <= MAX_EXPIRY_DELAY);
        let (joined, later) = rest.split_at(len);
        rest = later;

        let (last_due, _) = joined[len - 1];
        let keys = joined.iter().map(|(_, key)| Bytes::copy_from_slice(key));
        lists.push((last_due, keys.collect()));
    }
    lists
}

impl Tail {
    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(super) const fn number(&self) -> u64 {
        self.number
    }

    pub(super) fn append(&mut self, entries: &[u8], now: Duration) {
        self.bytes.extend_from_slice(entries);

        let is_timed = |entry| !matches!(entry, Ok(TailEntry::Feed(_)));
        if self.since.is_none() && TailEntry::decode_all(entries).any(is_timed) {
            self.since = Some(now);
        }
    }

    /// Returns whether it must get a checkpoint, for that to fit into a write of `max_write_size`.
    pub(super) fn is_full(&self, max_write_size: usize) -> bool {
        self.bytes.len() >= MAX_SIZE.min(max_write_size / 8)
    }

    /// Returns the uptime at which it must get a checkpoint.
    pub(super) fn deadline(&self) -> Option<Duration> {
        Some(self.since? + MAX_TAIL_AGE)
    }

    /// Notes a stored record with the replies to `calls`. It must precede all other changes.
    pub(super) fn load_record(&mut self, number: u64, calls: usize) {
        self.records.insert(number, calls);
        self.last_number = self.last_number.max(number + 1);
        self.number = self.last_number;
    }

    /// Returns the number for a new record with one reply.
    pub(super) fn add_record(&mut self) -> u64 {
        self.last_number += 1;
        self.records.insert(self.last_number, 1);
        self.last_number
    }

    /// Notes that a reply with this `number` is not needed. Returns whether to delete its record.
    pub(super) fn release(&mut self, number: u64) -> bool {
        let Some(calls) = self.records.get_mut(&number) else {
            return false;
        };

        *calls -= 1;
        let is_unused = *calls == 0;
        if is_unused {
            self.records.remove(&number);
        }
        is_unused
    }

    /// Empties the tail, and returns the commit that stores what is still needed of it. `position`
    /// returns a place in the queue for a due time.
    pub(super) fn checkpoint(
        &mut self,
        feed_end: u64,
        is_needed: impl Fn(CallId) -> bool,
        position: impl Fn(WallTime) -> Position,
    ) -> Commit {
        let tail = std::mem::take(&mut self.bytes);
        self.since = None;

        let mut row = Vec::with_capacity(tail.len());
        let mut replies = Vec::new();
        let mut calls = 0;
        let mut expiries = Vec::new();

        for entry in TailEntry::decode_all(&tail).flatten() {
            match entry {
                TailEntry::Feed(entry) => encode_into(&entry, &mut row),
                TailEntry::Reply { id, .. } if is_needed(id) => {
                    encode_into(&entry, &mut replies);
                    calls += 1;
                }
                TailEntry::Reply { .. } => {}
                TailEntry::Expiry { due, key } => expiries.push((due, key)),
            }
        }

        let mut commit = Commit::default();
        commit.delete(ShardKey::Tail.encode());
        if !row.is_empty() {
            commit.insert(feed_row(feed_end), row);
        }
        for (due, keys) in join_expiries(expiries) {
            commit.enqueue(position(due), encode(&Queued::Expiry(keys)));
        }

        // A few replies move to the next tail, which saves their record.
        if replies.len() <= tail.len() / 4 {
            commit.size += replies.len();
            commit.appended = replies;
        } else {
            commit.put(ShardKey::Replies(self.number).encode(), replies);
            self.records.insert(self.number, calls);
            self.last_number += 1;
            self.number = self.last_number;
        }

        commit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distant_expiries_do_not_delay_the_others() {
        const YEAR: u64 = 365 * 24 * 3_600_000;

        let keys = |keys: [&'static str; 2]| keys.map(Bytes::from).to_vec();
        let expiries = [(YEAR, "b"), (1, "a"), (YEAR + 9, "d"), (9, "c")];
        let expiries = expiries.map(|(due, key)| (WallTime::from_millis(due), key.as_bytes()));

        let lists = [(9, keys(["a", "c"])), (YEAR + 9, keys(["b", "d"]))];
        let lists = lists.map(|(due, keys)| (WallTime::from_millis(due), keys));
        assert_eq!(join_expiries(expiries.to_vec()), lists);
    }
}
