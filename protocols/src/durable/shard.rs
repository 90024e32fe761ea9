//! [`Shard`]: what the owner of a shard keeps in memory, above all its unacknowledged writes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use super::dispatcher::{Pending, Route};
use super::feed::Feed;
use super::opener::dispatchable;
use super::projection::Cursor;
use super::records::{
    Address, CallId, FeedEntry, Position, Queued, ShardKey, Trim, encode, feed_row,
};
use super::session::Sessions;
use super::store::{Owner, ShardWrite};
use super::wire::Refusal;

/// The bytes that a change takes in a write, besides its key and value.
const CHANGE_OVERHEAD: usize = 16;

/// The bytes that each shard takes in a write, besides its commits. They include its head, and
/// the key of its row of the feed.
pub(super) const WRITE_OVERHEAD: usize = 144;

/// The bytes that the entry of a [`Trim`] takes, besides the key of its entity.
const TRIM_SIZE: usize = 96;

/// A function that is called once a write is durable, or may have failed.
pub(super) type Waiter = Box<dyn FnOnce(Result<(), Refusal>) + Send>;

/// One claim of a shard by this node. What was read under another one may be out of date.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Ownership {
    pub(crate) shard: u32,
    pub(crate) owner: Owner,
    /// The first part of the IDs of its messages. It is 0 until the shard is open.
    pub(super) generation: u64,
}

/// The write of a shard that must be durable before a caller continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AwaitedWrite {
    /// There is none to wait for.
    Nothing,
    /// The write with this sequence number.
    Sequence(u64),
    /// The last write that the shard has when the wait begins.
    Last,
}

/// Where a commit is in its shard.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Committed {
    /// The sequence number of its write.
    pub(crate) sequence: u64,
    /// The end of the feed after it.
    pub(super) feed_end: u64,
}

/// A call that its caller may send again.
#[derive(Debug, Clone, Copy)]
pub(super) struct ResendableCall {
    pub(super) id: CallId,
    /// For how long it can be resent.
    pub(super) remaining: Duration,
}

/// An entry for the feed.
pub(super) struct EncodedFeedEntry {
    bytes: Vec<u8>,
    /// The number of its items.
    pub(super) items: u64,
}

/// Changes that must be in the same write.
#[derive(Default)]
pub(crate) struct Commit {
    deleted_ranges: Vec<Range<Vec<u8>>>,
    changes: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    pub(super) size: usize,
    /// Whether it is refused while the store is nearly full.
    pub(super) needs_space: bool,
    /// The messages to dispatch once they are durable.
    pub(super) messages: Vec<(Route, Pending)>,
    /// The first of the added entries of the queue that have a due time.
    pub(super) first_due: Option<Position>,
    pub(super) removed_timers: Vec<Route>,
    /// The call whose reply is stored.
    pub(super) call: Option<ResendableCall>,
    pub(super) feed_entry: Option<EncodedFeedEntry>,
    /// It is enqueued once the commit has its place in the feed.
    pub(super) trim: Option<Trim>,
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
    pub(super) fn enqueue_message(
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

    pub(super) fn add_to_feed(&mut self, entry: &FeedEntry<'_>) {
        let encoded = encode(entry);
        self.size += encoded.len();
        self.feed_entry = Some(EncodedFeedEntry {
            bytes: encoded,
            items: entry.len(),
        });
    }

    pub(super) fn schedule_trim(&mut self, trim: Trim) {
        self.size += TRIM_SIZE + trim.entity.len();
        self.trim = Some(trim);
    }

    /// Adds the records, the messages and the trim of `other`.
    pub(super) fn append(&mut self, other: Self) {
        self.size += other.size;
        self.changes.extend(other.changes);
        self.deleted_ranges.extend(other.deleted_ranges);
        self.messages.extend(other.messages);
        self.trim = other.trim;
    }

    /// Deletes `keys`, except those that this commit puts.
    pub(super) fn delete_range(&mut self, keys: Range<Vec<u8>>) {
        self.size += CHANGE_OVERHEAD + keys.start.len() + keys.end.len();
        self.deleted_ranges.push(keys);
    }
}

/// A write, and what follows when it is durable.
pub(super) struct WriteBatch {
    pub(super) write: Arc<ShardWrite>,
    pub(super) size: usize,
    /// The host's uptime at the first commit.
    pub(super) created_at: Duration,
    /// The number of commits of commands, messages and timers.
    pub(super) commits: u64,
    /// Whether the store may have seen the write, so that it must not change.
    is_sealed: bool,
    /// The entries for the feed, which become one record when the write is sealed.
    feed_row: Vec<u8>,
    /// The end of the feed after this write.
    pub(super) feed_end: u64,
    pub(super) waiters: Vec<Waiter>,
    pub(super) messages: Vec<(Route, Pending)>,
    pub(super) first_due: Option<Position>,
}

impl WriteBatch {
    /// Returns the write, to which nothing is added afterward.
    pub(super) fn seal(&mut self) -> Arc<ShardWrite> {
        self.is_sealed = true;
        if !self.feed_row.is_empty() {
            let key = feed_row(self.feed_end);
            let row = std::mem::take(&mut self.feed_row);
            Arc::make_mut(&mut self.write)
                .changes
                .insert(key, Some(row));
        }
        Arc::clone(&self.write)
    }
}

/// A call that can still be resent.
pub(super) struct RememberedCall {
    pub(super) expires_at: Duration,
    pub(super) attempt: u32,
    pub(super) is_stored: bool,
}

pub(super) struct Shard {
    pub(super) ownership: Ownership,
    /// The partition of the store that has the shard.
    pub(super) partition: usize,
    /// Whether the shard is claimed, and its calls and messages are loaded.
    pub(super) is_open: bool,
    /// Why the last attempt to open the shard failed.
    pub(super) error: Option<String>,
    /// The sequence number of the last write that is known to be durable.
    pub(super) acknowledged: u64,
    pub(super) batches: VecDeque<WriteBatch>,
    pub(super) calls: BTreeMap<CallId, RememberedCall>,
    pub(super) parked: BTreeSet<Position>,
    /// The timers before this position have been passed to the dispatcher.
    pub(super) next_due: Option<Position>,
    pub(super) feed: Feed,
    /// The projections that are registered in the shard, by name.
    pub(super) cursors: BTreeMap<Arc<str>, Cursor>,
}

impl Shard {
    pub(super) fn new(shard: u32, partition: usize, owner: Owner) -> Self {
        Self {
            ownership: Ownership {
                shard,
                owner,
                generation: 0,
            },
            partition,
            is_open: false,
            error: None,
            acknowledged: 0,
            batches: VecDeque::new(),
            calls: BTreeMap::new(),
            parked: BTreeSet::new(),
            next_due: None,
            feed: Feed::default(),
            cursors: BTreeMap::new(),
        }
    }

    /// Returns the sequence number of the last write, which may not be durable yet.
    pub(super) fn last_sequence(&self) -> u64 {
        self.acknowledged + self.batches.len() as u64
    }

    /// Returns the batch of `write`, unless that is durable.
    pub(super) fn unacknowledged(&mut self, write: AwaitedWrite) -> Option<&mut WriteBatch> {
        let sequence = match write {
            AwaitedWrite::Nothing => return None,
            AwaitedWrite::Sequence(sequence) => sequence.min(self.last_sequence()),
            AwaitedWrite::Last => self.last_sequence(),
        };
        let index = sequence.checked_sub(self.acknowledged + 1)?;
        self.batches.get_mut(index as usize)
    }

    /// Adds `commit` to the last write, or to a new one if that is sealed or would exceed
    /// `max_size`. Returns by how much the writes have grown.
    pub(super) fn push(&mut self, commit: Commit, max_size: usize, now: Duration) -> usize {
        let mut growth = commit.size;
        let fits = |it: &WriteBatch| !it.is_sealed && it.size + commit.size <= max_size;
        if !self.batches.back().is_some_and(fits) {
            growth += WRITE_OVERHEAD;
            self.batches.push_back(WriteBatch {
                write: Arc::new(ShardWrite {
                    shard: self.ownership.shard,
                    owner: self.ownership.owner,
                    sequence: self.last_sequence() + 1,
                    ..ShardWrite::default()
                }),
                size: 0,
                created_at: now,
                commits: 0,
                is_sealed: false,
                feed_row: Vec::new(),
                feed_end: self.feed.end,
                waiters: Vec::new(),
                messages: Vec::new(),
                first_due: None,
            });
        }
        let batch = self.batches.back_mut().expect("a batch was just added");
        let write = Arc::make_mut(&mut batch.write);
        for keys in commit.deleted_ranges {
            let earlier = write.changes.extract_if(keys.clone(), |_, _| true);
            earlier.for_each(drop);
            write.deleted_ranges.push(keys);
        }
        write.changes.extend(commit.changes);
        if let Some(entry) = commit.feed_entry {
            batch.feed_row.extend(entry.bytes);
            self.feed.end += entry.items;
            batch.feed_end = self.feed.end;
        }
        if let Some(head) = self.feed.take_head() {
            write
                .changes
                .insert(ShardKey::Head.encode(), Some(encode(&head)));
        }
        batch.size += growth;
        batch.messages.extend(commit.messages);
        if let Some(position) = commit.first_due {
            lower(&mut batch.first_due, position);
        }
        growth
    }

    /// Returns the last change of `key` that is not acknowledged yet. It ignores deleted ranges.
    pub(super) fn unwritten(&self, key: &[u8]) -> Option<&Option<Vec<u8>>> {
        let mut batches = self.batches.iter().rev();
        batches.find_map(|batch| batch.write.changes.get(key))
    }

    /// Forgets the calls that have timed out or are finished. Returns the first and the last of
    /// each session.
    ///
    /// The calls of a session are ordered by its deadlines, so none is live before one that has
    /// timed out.
    pub(super) fn expire_calls(
        &mut self,
        now: Duration,
        sessions: &mut Sessions,
    ) -> Vec<(CallId, CallId)> {
        let (mut expired, mut next) = (Vec::<(_, CallId)>::new(), Some(CallId::from([0; 3])));
        while let Some((&id, call)) = next.and_then(|next| self.calls.range(next..).next()) {
            let session = sessions.entry(id.session).or_default();
            if call.expires_at <= now {
                session.finished.deadline = session.finished.deadline.max(id.deadline);
                session.idle_since = None;
            } else if id.number >= session.finished.below {
                next = id.session.checked_add(1).map(|it| CallId::from([it, 0, 0]));
                continue;
            }
            self.calls.remove(&id);
            let earlier = expired.pop_if(|(_, last)| last.session == id.session);
            expired.push((earlier.map_or(id, |(first, _)| first), id));
        }
        expired
    }
}

/// Lowers `slot` to `position`.
pub(super) fn lower(slot: &mut Option<Position>, position: Position) {
    *slot = Some(slot.map_or(position, |other| other.min(position)));
}
