//! [`Commit`]: changes to one shard that are stored together.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use super::queue::{Pending, Route, dispatchable};
use super::state::lower;
use crate::durable::store::records::{
    Address, CallId, FeedEntry, Position, Queued, ShardKey, Trim, encode,
};

/// The bytes that a change takes in a write, besides its key and value.
const CHANGE_OVERHEAD: usize = 16;

/// The bytes that the entry of a [`Trim`] takes, besides the key of its entity.
const TRIM_SIZE: usize = 96;

/// Where a commit is in its shard.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Committed {
    /// The sequence number of its write.
    pub(crate) sequence: u64,
    /// The end of the feed after it.
    pub(in crate::durable) feed_end: u64,
}

/// A call that its caller may send again.
#[derive(Debug, Clone, Copy)]
pub(in crate::durable) struct ResendableCall {
    pub(in crate::durable) id: CallId,
    /// For how long it can be resent.
    pub(in crate::durable) remaining: Duration,
}

/// An entry for the feed.
pub(in crate::durable) struct EncodedFeedEntry {
    pub(super) bytes: Vec<u8>,
    /// The number of its items.
    pub(in crate::durable) items: u64,
}

/// Changes that must be in the same write.
#[derive(Default)]
pub(crate) struct Commit {
    pub(super) deleted_ranges: Vec<Range<Vec<u8>>>,
    pub(super) changes: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    pub(in crate::durable) size: usize,
    /// Whether it is refused while the store is nearly full.
    pub(in crate::durable) needs_space: bool,
    /// The messages to dispatch once they are durable.
    pub(in crate::durable) messages: Vec<(Route, Pending)>,
    /// The first of the added entries of the queue that have a due time.
    pub(in crate::durable) first_due: Option<Position>,
    pub(in crate::durable) removed_timers: Vec<Route>,
    /// The call whose reply is stored.
    pub(in crate::durable) call: Option<ResendableCall>,
    pub(in crate::durable) feed_entry: Option<EncodedFeedEntry>,
    /// It is enqueued once the commit has its place in the feed.
    pub(in crate::durable) trim: Option<Trim>,
}

impl Commit {
    pub(crate) fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.size += CHANGE_OVERHEAD + key.len() + value.len();
        self.changes.push((key, Some(value)));
    }

    /// Adds an entry to the queue of the shard.
    pub(crate) fn enqueue(&mut self, position: Position, value: Vec<u8>) {
        self.put(ShardKey::Queue(position).encode(), value);
        if position.is_timer() {
            lower(&mut self.first_due, position);
        }
    }

    /// Adds a message or a timer to the queue of `shard`, and returns its position. A timer is
    /// dispatched only when it is due.
    pub(in crate::durable) fn enqueue_message(
        &mut self,
        shard: u32,
        position: Position,
        entry: Queued,
    ) -> Position {
        self.enqueue(position, encode(&entry));
        if !position.is_timer() {
            self.messages.extend(dispatchable(shard, position, entry));
        }
        position
    }

    /// Takes a timer from the dispatcher, and unparks it. Its entry must be deleted separately.
    pub(crate) fn remove_timer(
        &mut self,
        shard: u32,
        sender: Arc<str>,
        to: Address,
        position: Position,
    ) {
        self.removed_timers.push(Route {
            shard,
            sender,
            to,
            timer: Some(position),
        });
    }

    pub(crate) fn delete(&mut self, key: Vec<u8>) {
        self.size += CHANGE_OVERHEAD + key.len();
        self.changes.push((key, None));
    }

    pub(in crate::durable) fn add_to_feed(&mut self, entry: &FeedEntry<'_>) {
        let encoded = encode(entry);
        self.size += encoded.len();
        self.feed_entry = Some(EncodedFeedEntry {
            bytes: encoded,
            items: entry.len(),
        });
    }

    pub(in crate::durable) fn schedule_trim(&mut self, trim: Trim) {
        self.size += TRIM_SIZE + trim.entity.len();
        self.trim = Some(trim);
    }

    /// Adds the records, the messages and the trim of `other`.
    pub(in crate::durable) fn append(&mut self, other: Self) {
        self.size += other.size;
        self.changes.extend(other.changes);
        self.deleted_ranges.extend(other.deleted_ranges);
        self.messages.extend(other.messages);
        self.trim = other.trim;
    }

    /// Deletes `keys`, except those that this commit puts.
    pub(in crate::durable) fn delete_range(&mut self, keys: Range<Vec<u8>>) {
        self.size += CHANGE_OVERHEAD + keys.start.len() + keys.end.len();
        self.deleted_ranges.push(keys);
    }
}
