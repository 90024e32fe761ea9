//! [`Commit`]: changes to one shard that are stored together.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use super::feed::{Content, Item};
use super::queue::{Pending, Route, dispatchable};
use crate::store::records::{
    Address, CallId, FeedEntry, Position, Queued, ShardKey, TailEntry, Trim, encode, encode_into,
};
use crate::store::task_records::{StoredTask, TaskSummary};
use crate::wall_time::WallTime;

/// The bytes that a change takes in a write, besides its key and value.
const CHANGE_OVERHEAD: usize = 16;

/// The bytes that the entry of a [`Trim`] takes, besides the key of its entity.
const TRIM_SIZE: usize = 96;

/// The most bytes that the entry for a changed state takes, besides the key of its entity.
const STATE_ENTRY_SIZE: usize = 32;

/// The size of a reply above which it gets a record, because it would fill the tail.
const MAX_APPENDED_REPLY: usize = 512;

/// Where a commit is in its shard.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Committed {
    /// The sequence number of its write.
    pub(crate) sequence: u64,
    /// The end of the feed after it.
    pub(crate) feed_end: u64,
}

/// A call that its caller may send again.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ResendableCall {
    pub(crate) id: CallId,
    /// For how long it can be resent.
    pub(crate) remaining: Duration,
}

/// How far a task has got, as far as is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Progress {
    NotStarted,
    MayHaveRun,
}

/// What the tasks of a shard learn once it is durable.
pub(crate) enum TaskChange {
    Stored(Arc<StoredTask>),
    Deleted(Position),
    Ended {
        kind: Arc<str>,
        is_completed: bool,
    },
    /// It has failed without a handler to learn that.
    Unnoticed(Box<TaskSummary>),
}

/// Changes that must be in the same write.
#[derive(Default)]
pub(crate) struct Commit {
    pub(super) deleted_ranges: Vec<Range<Vec<u8>>>,
    pub(super) changes: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    pub(super) inserts: Vec<(Vec<u8>, Vec<u8>)>,
    /// The entries for the tail.
    pub(super) appended: Vec<u8>,
    pub(crate) size: usize,
    /// Whether it is refused while the store is nearly full.
    pub(crate) needs_space: bool,
    /// The messages to dispatch once they are durable.
    pub(crate) messages: Vec<(Route, Pending)>,
    /// The added entries of the queue that have a due time.
    pub(super) timers: Vec<Position>,
    pub(crate) removed_timers: Vec<Route>,
    /// Whether its messages are accepted even if the backlog is full.
    pub(crate) exceeds_backlog: bool,
    pub(crate) task_changes: Vec<TaskChange>,
    /// The engine adds their records, because only it knows whether an attempt has begun.
    pub(crate) cancelled_tasks: Vec<(StoredTask, Progress)>,
    /// The call whose reply is stored.
    pub(super) call: Option<ResendableCall>,
    /// The entry with that reply, if it is too large for the tail.
    pub(super) large_reply: Option<Vec<u8>>,
    /// The number of items that it adds to the feed.
    pub(crate) feed_len: u64,
    /// Copies of those items, if this node runs a projection.
    pub(crate) items: Vec<Item>,
    /// It joins the feed only if the shard has a cursor, which the engine knows.
    pub(crate) state_change: Option<Item>,
    /// It is enqueued once the commit has its place in the feed.
    pub(crate) trim: Option<Trim>,
    /// The latest due time of the outcomes that it enqueues.
    pub(crate) latest_outcome: Option<WallTime>,
}

impl Commit {
    pub(crate) fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.size += CHANGE_OVERHEAD + key.len() + value.len();
        self.changes.push((key, Some(value)));
    }

    /// Returns the records that it puts or deletes.
    #[cfg(test)]
    pub(crate) fn into_changes(self) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
        self.changes
    }

    /// Adds an entry to the queue of the shard.
    pub(crate) fn enqueue(&mut self, position: Position, value: Vec<u8>) {
        self.put(ShardKey::Queue(position).encode(), value);
        if position.is_timer() {
            self.timers.push(position);
        }
    }

    /// Adds a message or a timer to the queue of `shard`, and returns its position. A timer is
    /// dispatched only when it is due.
    pub(crate) fn enqueue_message(
        &mut self,
        shard: u32,
        position: Position,
        entry: Queued,
    ) -> Position {
        self.enqueue(position, encode(&entry));
        if let Queued::Message { to, .. } = &entry
            && let Some(mark) = to.start_mark(position)
        {
            self.put(mark, Vec::new());
        }

        if !position.is_timer() {
            self.messages.extend(dispatchable(shard, position, entry));
        }
        position
    }

    pub(crate) fn delete_message(&mut self, to: &Address, position: Position) {
        self.delete(ShardKey::Queue(position).encode());
        if let Some(mark) = to.start_mark(position) {
            self.delete(mark);
        }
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

    /// Like [`put`](Self::put), for a key that the shard has never had. It cannot be read until it
    /// is durable, and can be deleted only with a range.
    pub(crate) fn insert(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.size += CHANGE_OVERHEAD + key.len() + value.len();
        self.inserts.push((key, value));
    }

    pub(crate) fn add_to_tail(&mut self, entry: &TailEntry<'_>) {
        let before = self.appended.len();
        if before == 0 {
            // Enough for the entries of a typical command.
            self.appended.reserve(128);
        }

        encode_into(entry, &mut self.appended);
        self.size += self.appended.len() - before;
    }

    pub(crate) fn add_to_feed(&mut self, entry: &FeedEntry<'_>) {
        self.add_to_tail(&TailEntry::Feed(*entry));
        self.feed_len += entry.len();
    }

    /// Notes a new revision of a state, and reserves room for its entry in the feed.
    pub(crate) fn note_state_change(&mut self, change: Item) {
        self.size += STATE_ENTRY_SIZE + change.entity.len();
        self.state_change = Some(change);
    }

    /// Adds the noted change of a state to the feed, if a projection follows that.
    pub(crate) fn feed_state_change(&mut self, is_followed: impl FnOnce() -> bool) {
        let Some(change) = self.state_change.take() else {
            return;
        };
        self.size -= STATE_ENTRY_SIZE + change.entity.len();
        if !is_followed() {
            return;
        }

        self.add_to_feed(&FeedEntry::of_state(
            &change.entity,
            change.number,
            change.time,
        ));
        if change.content != Content::UnreadState {
            self.items.push(change);
        }
    }

    /// Stores `reply` for as long as its call can be resent, which is `remaining` milliseconds.
    pub(crate) fn store_reply(&mut self, id: CallId, remaining: u64, reply: &[u8]) {
        let entry = TailEntry::Reply {
            id,
            remaining,
            reply,
        };
        let remaining = Duration::from_millis(remaining);
        self.call = Some(ResendableCall { id, remaining });

        if reply.len() <= MAX_APPENDED_REPLY {
            self.add_to_tail(&entry);
        } else {
            let record = encode(&entry);
            self.size += CHANGE_OVERHEAD + ShardKey::Replies(0).encode().len() + record.len();
            self.large_reply = Some(record);
        }
    }

    pub(crate) fn schedule_trim(&mut self, trim: Trim) {
        self.size += Self::size_of_trim(&trim);
        self.trim = Some(trim);
    }

    /// Returns the most bytes that the entry of `trim` takes.
    pub(super) fn size_of_trim(trim: &Trim) -> usize {
        TRIM_SIZE + trim.entity.len()
    }

    /// Adds the records, the messages and the trim of `other`.
    pub(crate) fn append(&mut self, other: Self) {
        self.size += other.size;
        self.changes.extend(other.changes);
        self.deleted_ranges.extend(other.deleted_ranges);
        self.messages.extend(other.messages);
        self.trim = other.trim;
    }

    /// Deletes `keys`, except those that this commit puts.
    pub(crate) fn delete_range(&mut self, keys: Range<Vec<u8>>) {
        self.size += CHANGE_OVERHEAD + keys.start.len() + keys.end.len();
        self.deleted_ranges.push(keys);
    }
}
