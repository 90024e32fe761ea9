//! [`Shard`]: what the owner of a shard keeps in memory, above all its unacknowledged writes.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use super::commit::{Commit, ResendableCall};
use super::feed::Feed;
use super::queue::{Pending, Route};
use crate::durable::store::records::{CallId, Position, ShardKey, encode, feed_row};
use crate::durable::store::{Owner, ShardWrite};
use crate::durable::wire::{Finished, Refusal};

/// The bytes that each shard takes in a write, besides its commits. They include its head, and
/// the key of its row of the feed.
pub(in crate::durable) const WRITE_OVERHEAD: usize = 144;

/// A function that is called once a write is durable, or may have failed.
pub(in crate::durable) type Waiter = Box<dyn FnOnce(Result<(), Refusal>) + Send>;

/// One claim of a shard by this node. What was read under another one may be out of date.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Ownership {
    pub(crate) shard: u32,
    pub(crate) owner: Owner,
    /// The first part of the IDs of its messages. It is 0 until the shard is open.
    pub(in crate::durable) generation: u64,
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

/// What a host knows about each session, by its ID.
pub(super) type Sessions = BTreeMap<u64, KnownSession>;

#[derive(Default)]
pub(super) struct KnownSession {
    /// The host also raises the deadline to that of a call that it forgets, whatever the clocks of
    /// the two nodes say.
    pub(super) finished: Finished,
    /// The host's uptime since which it has not heard of the session.
    pub(super) idle_since: Option<Duration>,
}

/// A call that can still be resent.
pub(super) struct RememberedCall {
    pub(super) expires_at: Duration,
    pub(super) attempt: u32,
    pub(super) is_stored: bool,
}

pub(in crate::durable) struct Shard {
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
    pub(super) feed: Feed,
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

            feed: Feed::default(),
        }
    }

    pub(in crate::durable) const fn ownership(&self) -> Ownership {
        self.ownership
    }

    pub(in crate::durable) const fn partition(&self) -> usize {
        self.partition
    }

    pub(in crate::durable) const fn is_open(&self) -> bool {
        self.is_open
    }

    /// Returns why the shard cannot be opened, unless it is open.
    pub(in crate::durable) fn open_error(&self) -> Option<&str> {
        self.error.as_deref().filter(|_| !self.is_open)
    }

    pub(in crate::durable) const fn feed(&self) -> &Feed {
        &self.feed
    }

    /// Returns whether any write is not acknowledged yet.
    pub(in crate::durable) fn has_unwritten(&self) -> bool {
        !self.batches.is_empty()
    }

    /// Returns whether such a write has a message from `sender`.
    pub(in crate::durable) fn has_unwritten_message(&self, sender: &str) -> bool {
        let mut messages = self.batches.iter().flat_map(|batch| &batch.messages);
        messages.any(|(route, _)| *route.sender == *sender)
    }

    /// Remembers a call whose reply is stored.
    pub(super) fn remember_reply(&mut self, call: ResendableCall, now: Duration) {
        let remembered = RememberedCall {
            expires_at: now.saturating_add(call.remaining),
            attempt: 0,
            is_stored: true,
        };
        self.calls.insert(call.id, remembered);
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
    pub(in crate::durable) fn unwritten(&self, key: &[u8]) -> Option<&Option<Vec<u8>>> {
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
pub(in crate::durable) fn lower(slot: &mut Option<Position>, position: Position) {
    *slot = Some(slot.map_or(position, |other| other.min(position)));
}
