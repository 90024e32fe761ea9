//! [`Shard`]: what the owner of a shard keeps in memory, above all its unacknowledged writes.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use smallvec::SmallVec;

use super::commit::{Commit, ResendableCall, TaskChange};
use super::feed::{Feed, Item, items_at};
use super::queue::{Pending, Route};
use super::tail::{Tail, feed_entries};
use crate::invariant::{Violation, ensure};
use crate::store::records::revision::floor_of;
use crate::store::records::{CallId, Position, ShardKey, TailEntry, encode};
use crate::store::{Owner, ShardWrite, TAIL};
use crate::wall_time::WallTime;
use crate::wire::{Finished, Refusal};

/// The bytes that each shard takes in a write, besides its commits. They include its head.
pub(crate) const WRITE_OVERHEAD: usize = 144;

/// A function that is called once a write is durable, or may have failed.
pub(crate) type Waiter = Box<dyn FnOnce(Result<(), Refusal>) + Send>;

/// Those who wait for one write, which usually has one command.
pub(crate) type Waiters = SmallVec<Waiter, 1>;

/// One claim of a shard by this node. What was read under another one may be out of date.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Ownership {
    pub(crate) shard: u32,
    pub(crate) owner: Owner,
    /// The first part of the IDs of its messages. It is 0 until the shard is open.
    pub(crate) generation: u64,
}

impl Ownership {
    /// Creates the ownership of a shard that is not open yet.
    pub(crate) const fn claimed(shard: u32, owner: Owner) -> Self {
        Self {
            shard,
            owner,
            generation: 0,
        }
    }

    /// Returns the [floor](crate::store::records::revision) of the owner's cluster.
    pub(crate) fn revision_floor(self) -> u64 {
        floor_of(self.owner.epoch)
    }
}

/// Where the reply to a remembered call is.
pub(crate) enum StoredReply {
    Found(Bytes),
    /// In the record of replies with this number.
    InRecord(u64),
}

/// Returns the reply to `call` among the `entries` of a tail or of a record of replies.
pub(crate) fn find_reply(entries: &[u8], call: CallId) -> Result<Bytes, Refusal> {
    for entry in TailEntry::decode_all(entries) {
        if let TailEntry::Reply { id, reply, .. } = entry?
            && id == call
        {
            return Ok(Bytes::copy_from_slice(reply));
        }
    }

    Err(call_expired())
}

fn call_expired() -> Refusal {
    Refusal::Unavailable("the call has timed out".to_owned())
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
    pub(super) progress: WriteProgress,
    /// The end of the feed after this write.
    pub(super) feed_end: u64,
    pub(super) waiters: Waiters,
    pub(super) messages: Vec<(Route, Pending)>,
    pub(super) timers: Vec<Position>,
    pub(super) task_changes: Vec<TaskChange>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteProgress {
    /// The store has not seen the write, so commits can join it.
    Open,
    /// It was sent after all earlier writes had been acknowledged.
    Sent,
    /// It was sent before that, and may overtake one of them.
    Pipelined,
    /// It was pipelined without success, and is sent again once it is the first.
    Deferred,
    /// It is acknowledged after the earlier ones.
    Durable,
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
    /// The number of the record or of the tail that has its reply, if that is stored.
    pub(super) record: Option<u64>,
}

pub(crate) struct Shard {
    pub(super) ownership: Ownership,
    /// The partition of the store that has the shard.
    pub(super) partition: usize,
    /// Whether the shard is claimed, and its calls and messages are loaded.
    pub(super) is_open: bool,
    /// Why it cannot be opened, or why its first write has failed.
    pub(super) error: Option<String>,
    /// The sequence number of the last write that is known to be durable.
    pub(super) acknowledged: u64,
    pub(super) batches: VecDeque<WriteBatch>,
    /// Whether it is in the queue of the shards that have a write to send.
    pub(super) is_dirty: bool,
    pub(super) calls: BTreeMap<CallId, RememberedCall>,
    pub(super) feed: Feed,
    pub(super) tail: Tail,
}

impl Shard {
    pub(super) fn new(shard: u32, partition: usize, owner: Owner) -> Self {
        Self {
            ownership: Ownership::claimed(shard, owner),
            partition,
            is_open: false,
            error: None,
            acknowledged: 0,
            batches: VecDeque::new(),
            is_dirty: false,
            calls: BTreeMap::new(),
            feed: Feed::default(),
            tail: Tail::default(),
        }
    }

    pub(crate) const fn ownership(&self) -> Ownership {
        self.ownership
    }

    pub(crate) const fn partition(&self) -> usize {
        self.partition
    }

    pub(crate) const fn is_open(&self) -> bool {
        self.is_open
    }

    /// Returns why the shard cannot be opened, unless it is open.
    pub(crate) fn open_error(&self) -> Option<&str> {
        self.error.as_deref().filter(|_| !self.is_open)
    }

    pub(crate) const fn feed(&self) -> &Feed {
        &self.feed
    }

    pub(super) fn unwritten_size(&self) -> usize {
        self.batches.iter().map(|batch| batch.size).sum()
    }

    /// Returns whether any write is not acknowledged yet.
    pub(crate) fn has_unwritten(&self) -> bool {
        !self.batches.is_empty()
    }

    /// Returns whether such a write changes any of `keys`.
    pub(crate) fn has_unwritten_in(&self, keys: &Range<Vec<u8>>) -> bool {
        let overlaps = |range: &Range<Vec<u8>>| range.start < keys.end && keys.start < range.end;
        self.batches.iter().any(|WriteBatch { write, .. }| {
            write
                .changes
                .range::<Vec<u8>, _>(&keys.start..&keys.end)
                .next()
                .is_some()
                || write.inserts.iter().any(|(key, _)| keys.contains(key))
                || write.deleted_ranges.iter().any(overlaps)
        })
    }

    /// Returns whether such a write has a message from `sender`.
    pub(crate) fn has_unwritten_message(&self, sender: &str) -> bool {
        let mut messages = self.batches.iter().flat_map(|batch| &batch.messages);
        messages.any(|(route, _)| *route.sender == *sender)
    }

    /// Returns whether it has a call to forget, or a tail that needs a checkpoint in time.
    pub(crate) fn can_expire(&self) -> bool {
        !self.calls.is_empty() || self.tail.deadline().is_some()
    }

    pub(crate) fn is_tail_full(&self, max_write_size: usize) -> bool {
        self.tail.is_full(max_write_size)
    }

    /// Returns whether the tail has waited for a checkpoint for too long at `uptime`.
    pub(crate) fn is_tail_old(&self, uptime: Duration) -> bool {
        self.tail.deadline().is_some_and(|at| at <= uptime)
    }

    /// Returns the first of the items at `offsets`, if the tail has it.
    pub(crate) fn tail_items(&self, offsets: &Range<u64>) -> Vec<Item> {
        items_at(offsets, feed_entries(self.tail.bytes(), self.feed.rows_end))
    }

    /// Returns the sequence number of the last write that is known to be durable.
    pub(crate) const fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    /// Returns the reply that an attempt of `call` has stored.
    pub(crate) fn stored_reply(&self, call: CallId) -> Result<StoredReply, Refusal> {
        let remembered = self.calls.get(&call);
        let record = remembered.and_then(|call| call.record);
        let record = record.ok_or_else(call_expired)?;

        if record == self.tail.number() {
            find_reply(self.tail.bytes(), call).map(StoredReply::Found)
        } else {
            Ok(StoredReply::InRecord(record))
        }
    }

    /// Remembers a call whose reply is stored.
    pub(super) fn remember_reply(&mut self, call: ResendableCall, record: u64, now: Duration) {
        let remembered = RememberedCall {
            expires_at: now.saturating_add(call.remaining),
            attempt: 0,
            record: Some(record),
        };
        self.calls.insert(call.id, remembered);
    }

    /// Returns the sequence number of the last write, which may not be durable yet.
    pub(super) fn last_sequence(&self) -> u64 {
        self.acknowledged + self.batches.len() as u64
    }

    /// Returns the batch of `write`, unless that is durable.
    pub(super) fn unacknowledged(&mut self, write: AwaitedWrite) -> Option<&mut WriteBatch> {
        let index = self.unacknowledged_index(write)?;
        Some(&mut self.batches[index])
    }

    /// Returns the position of that batch.
    pub(super) fn unacknowledged_index(&self, write: AwaitedWrite) -> Option<usize> {
        let sequence = match write {
            AwaitedWrite::Nothing => return None,
            AwaitedWrite::Sequence(sequence) => sequence.min(self.last_sequence()),
            AwaitedWrite::Last => self.last_sequence(),
        };
        let index = sequence.checked_sub(self.acknowledged + 1)? as usize;
        (index < self.batches.len()).then_some(index)
    }

    /// Returns the index of the batch that can be sent now.
    pub(super) fn next_batch(&self, can_pipeline: bool) -> Option<usize> {
        let is_in_flight = |batch: &WriteBatch| {
            matches!(
                batch.progress,
                WriteProgress::Sent | WriteProgress::Pipelined
            )
        };
        let index = self.batches.iter().position(|batch| !is_in_flight(batch))?;

        match (index, self.batches[index].progress) {
            (0, WriteProgress::Open | WriteProgress::Deferred) => Some(0),
            (index, WriteProgress::Open) if can_pipeline => Some(index),
            _ => None,
        }
    }

    fn add_batch(&mut self, entity_type: &Arc<str>, now: Duration) {
        self.batches.push_back(WriteBatch {
            write: Arc::new(ShardWrite {
                entity_type: Arc::clone(entity_type),
                shard: self.ownership.shard,
                owner: self.ownership.owner,
                sequence: self.last_sequence() + 1,
                ..ShardWrite::default()
            }),
            size: 0,
            created_at: now,
            commits: 0,
            progress: WriteProgress::Open,
            feed_end: self.feed.end,
            waiters: Waiters::new(),
            messages: Vec::new(),
            timers: Vec::new(),
            task_changes: Vec::new(),
        });
    }

    /// Adds `commit` to the last write, or to a new one if that is sealed or would exceed
    /// `max_size`. Returns by how much the writes have grown.
    pub(super) fn push(
        &mut self,
        entity_type: &Arc<str>,
        mut commit: Commit,
        max_size: usize,
        now: Duration,
    ) -> usize {
        if let Some(call) = commit.call {
            let record = if let Some(reply) = commit.large_reply.take() {
                let record = self.tail.add_record();
                let key = ShardKey::Replies(record).encode();
                commit.changes.push((key, Some(reply)));
                record
            } else {
                self.tail.number()
            };
            self.remember_reply(call, record, now);
        }

        let mut growth = commit.size;
        let fits = |batch: &WriteBatch| {
            batch.progress == WriteProgress::Open && batch.size + commit.size <= max_size
        };
        if !self.batches.back().is_some_and(fits) {
            growth += WRITE_OVERHEAD;
            self.add_batch(entity_type, now);
        }
        let batch = self.batches.back_mut().expect("a batch was just added");
        let write = Arc::make_mut(&mut batch.write);

        // A deletion also covers what earlier commits have added to this write.
        for keys in commit.deleted_ranges {
            let earlier = write.changes.extract_if(keys.clone(), |_, _| true);
            earlier.for_each(drop);
            write.inserts.retain(|(key, _)| !keys.contains(key));
            write.deleted_ranges.push(keys);
        }
        if commit.changes.iter().any(|(key, _)| key == TAIL) {
            write.appended.clear();
        }

        self.tail.append(&commit.appended, now);
        write.changes.extend(commit.changes);
        concat(&mut write.inserts, commit.inserts);
        concat(&mut write.appended, commit.appended);

        self.feed.end += commit.feed_len;
        batch.feed_end = self.feed.end;
        if let Some(head) = self.feed.take_head() {
            let key = ShardKey::Head.encode();
            write.changes.insert(key, Some(encode(&head)));
        }

        batch.size += growth;
        concat(&mut batch.messages, commit.messages);
        concat(&mut batch.timers, commit.timers);
        concat(&mut batch.task_changes, commit.task_changes);
        growth
    }

    /// Returns the last change of `key` that is not acknowledged yet. It ignores deleted ranges.
    pub(crate) fn unwritten(&self, key: &[u8]) -> Option<&Option<Vec<u8>>> {
        let mut batches = self.batches.iter().rev();
        batches.find_map(|batch| batch.write.changes.get(key))
    }

    /// Forgets the calls that have timed out or are finished. Returns the commits that delete the
    /// records which only they have needed.
    ///
    /// The calls of a session are ordered by its deadlines, so none is live before one that has
    /// timed out.
    pub(super) fn expire_calls(&mut self, now: Duration, sessions: &mut Sessions) -> Vec<Commit> {
        let start_of = |session: u64| CallId::from([session, 0, 0]);

        let mut deletions = Vec::new();
        let mut next = Some(start_of(0));
        while let Some((&id, call)) = next.and_then(|next| self.calls.range(next..).next()) {
            let session = sessions.entry(id.session).or_default();
            if call.expires_at <= now {
                session.finished.deadline = session.finished.deadline.max(id.deadline);
                session.idle_since = None;
            } else if id.number >= session.finished.below {
                // The call is live, so the search continues with the next session.
                next = id.session.checked_add(1).map(start_of);
                continue;
            }

            if let Some(record) = call.record {
                let is_unused = self.tail.release(record);
                if is_unused {
                    let mut commit = Commit::default();
                    commit.delete(ShardKey::Replies(record).encode());
                    deletions.push(commit);
                }
            }
            self.calls.remove(&id);
        }

        deletions
    }

    /// Returns the commit of a checkpoint, which must be the next one.
    pub(super) fn checkpoint(&mut self, position: impl Fn(WallTime) -> Position) -> Commit {
        let number = Some(self.tail.number());
        let is_needed = |id| {
            let call = self.calls.get(&id);
            call.is_some_and(|call| call.record == number)
        };

        self.feed.rows_end = self.feed.end;
        self.tail.checkpoint(self.feed.end, is_needed, position)
    }

    pub(super) fn check_invariants(&self) -> Result<(), Violation> {
        let feed = &self.feed;
        ensure(
            feed.start.max(feed.durable).max(feed.rows_end) <= feed.end,
            "no offset of a feed is beyond its end",
        )?;

        let (Some(first), Some(last)) = (self.batches.front(), self.batches.back()) else {
            return ensure(
                feed.durable == feed.end,
                "a feed is durable once all writes are",
            );
        };
        ensure(self.is_open, "only an open shard has writes")?;
        ensure(last.feed_end == feed.end, "the last write ends the feed")?;

        let is_unsent = matches!(
            first.progress,
            WriteProgress::Open | WriteProgress::Deferred
        );
        ensure(
            self.is_dirty || !is_unsent,
            "a write that can be sent waits for the writer",
        )?;

        let mut has_open_write = false;
        for (sequence, batch) in (self.acknowledged + 1..).zip(&self.batches) {
            ensure(
                batch.write.sequence == sequence,
                "the writes of a shard are numbered without gaps",
            )?;

            let is_open = batch.progress == WriteProgress::Open;
            ensure(is_open || !has_open_write, "writes are sent in order")?;
            has_open_write = is_open;
        }

        Ok(())
    }
}

/// Adds `more` to `list`. Most writes have one commit, whose allocation is then reused.
fn concat<T>(list: &mut Vec<T>, mut more: Vec<T>) {
    if list.is_empty() {
        *list = more;
    } else {
        list.append(&mut more);
    }
}
