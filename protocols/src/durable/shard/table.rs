//! [`ShardTable`]: the shards of one entity type that this node owns. It does no I/O.

use std::collections::{BTreeMap, VecDeque, btree_map};
use std::sync::Arc;
use std::time::Duration;

use super::commit::Commit;
use super::feed::Feed;
use super::queue::{Pending, Route};
use super::reads::Read;
use super::state::{KnownSession, Ownership, RememberedCall, Sessions, Shard, Waiter};
use crate::durable::partitions::Partitions;
use crate::durable::store::records::{Position, ShardKey, feed_row};
use crate::durable::store::{Owner, ShardWrite};
use crate::durable::wire::{Command, Refusal, not_owned};

/// The size of a partition's unacknowledged writes at which its entities wait before a command.
const MAX_UNWRITTEN_SIZE: usize = 32 << 20;

/// For how long a late attempt of a forgotten call is recognized. A connection that has stalled is
/// closed much earlier.
const SESSION_RETENTION: Duration = Duration::from_secs(3_600);

/// The shards of one entity type, with their writes, reads and calls. Each `now` is an uptime.
pub(in crate::durable) struct ShardTable {
    shards: BTreeMap<u32, Shard>,
    partitions: Vec<PartitionQueue>,
    sessions: Sessions,
    /// Whether a session or the first call of a shard has been added, which must expire later.
    needs_expiry: bool,
}

/// The work that waits for one partition of the store.
#[derive(Default)]
struct PartitionQueue {
    /// The shards that have unacknowledged writes, in the order in which they are served.
    dirty: VecDeque<u32>,
    unwritten_size: usize,
    /// Why the last write failed.
    outage: Option<String>,
    /// The host's uptime at the first of the claims that the store has not answered yet.
    claiming_since: Option<Duration>,
    reads: VecDeque<Read>,
}

/// What follows from adding a commit to a write.
pub(in crate::durable) struct Pushed {
    /// The sequence number of the write.
    pub(in crate::durable) sequence: u64,
    /// Whether the shard had no unacknowledged write before.
    pub(in crate::durable) was_clean: bool,
}

/// What follows from a write that is durable.
pub(in crate::durable) struct Acknowledged {
    pub(in crate::durable) has_feed_grown: bool,
    /// The first of its entries of the queue that have a due time.
    pub(in crate::durable) first_due: Option<Position>,
    /// The number of commits of commands, messages and timers.
    pub(in crate::durable) commits: u64,
    pub(in crate::durable) waiters: Vec<Waiter>,
    pub(in crate::durable) messages: Vec<(Route, Pending)>,
}

/// The shards that have been forgotten, and those who wait for their writes.
pub(in crate::durable) struct Removed {
    /// In ascending order.
    pub(in crate::durable) shards: Vec<u32>,
    pub(in crate::durable) waiters: Vec<Waiter>,
}

// The shards and their claims.
impl ShardTable {
    pub(in crate::durable) fn new(partitions: &Partitions) -> Self {
        Self {
            shards: BTreeMap::new(),
            partitions: partitions.defaults(),
            sessions: Sessions::new(),
            needs_expiry: false,
        }
    }

    /// Returns the shards in the order of their numbers, including those that are not open yet.
    pub(in crate::durable) fn values(&self) -> btree_map::Values<'_, u32, Shard> {
        self.shards.values()
    }

    pub(in crate::durable) fn get(&self, shard: u32) -> Option<&Shard> {
        self.shards.get(&shard)
    }

    /// Returns the shard, unless it has been lost or claimed again since `ownership` began.
    pub(in crate::durable) fn owned(&self, ownership: Ownership) -> Result<&Shard, Refusal> {
        let shard = self.shards.get(&ownership.shard);
        let shard = shard.filter(|shard| shard.ownership.owner == ownership.owner);
        shard.ok_or_else(not_owned)
    }

    pub(super) fn owned_mut(&mut self, ownership: Ownership) -> Result<&mut Shard, Refusal> {
        let shard = self.shards.get_mut(&ownership.shard);
        let shard = shard.filter(|shard| shard.ownership.owner == ownership.owner);
        shard.ok_or_else(not_owned)
    }

    pub(in crate::durable) fn feed_mut(
        &mut self,
        ownership: Ownership,
    ) -> Result<&mut Feed, Refusal> {
        Ok(&mut self.owned_mut(ownership)?.feed)
    }

    /// Adds `shard` as one that is not open yet, unless it is here.
    pub(super) fn assign(&mut self, shard: u32, partition: usize, owner: impl FnOnce() -> Owner) {
        let entry = self.shards.entry(shard);
        entry.or_insert_with(|| Shard::new(shard, partition, owner()));
    }

    /// Returns the claims for up to `limit` shards of `partition` that are not open yet.
    pub(super) fn claims(&self, partition: usize, limit: usize) -> Vec<(u32, Owner)> {
        let is_closed = |it: &&Shard| it.partition == partition && !it.is_open;
        let mut closed: Vec<_> = self.shards.values().filter(is_closed).collect();
        // Shards that cannot be opened must not keep the others from their first attempt.
        closed.sort_by_key(|shard| shard.error.is_some());
        let claim = |it: &Shard| (it.ownership.shard, it.ownership.owner);
        closed.into_iter().take(limit).map(claim).collect()
    }

    pub(super) fn begin_claim(&mut self, partition: usize, now: Duration) {
        self.partitions[partition].claiming_since.get_or_insert(now);
    }

    pub(super) fn end_claim(&mut self, partition: usize) {
        self.partitions[partition].claiming_since = None;
    }

    /// Replaces a claimed shard by its loaded form, and opens it.
    pub(in crate::durable) fn open(&mut self, mut shard: Shard) -> Result<(), Refusal> {
        let claimed = self.owned_mut(shard.ownership)?;
        shard.is_open = true;
        *claimed = shard;
        Ok(())
    }

    /// Returns whether an entity of `shard` can handle a request, or `None` if it must wait.
    pub(super) fn try_enter(&self, shard: u32, epoch: u64) -> Option<Result<Ownership, Refusal>> {
        let shard = self.shards.get(&shard);
        let shard = shard.filter(|shard| shard.ownership.owner.epoch == epoch)?;
        let error = match shard.is_open {
            true if !self.is_full(shard.partition) => return Some(Ok(shard.ownership)),
            true => self.partitions[shard.partition].outage.clone(),
            false => shard.error.clone(),
        };
        error.map(|error| Err(Refusal::Unavailable(error)))
    }

    /// Forgets the shards that `is_lost` selects.
    pub(in crate::durable) fn remove(&mut self, is_lost: impl Fn(&Shard) -> bool) -> Removed {
        let lost: BTreeMap<_, _> = self.shards.extract_if(.., |_, it| is_lost(it)).collect();
        if !lost.is_empty() {
            for partition in &mut self.partitions {
                partition.dirty.retain(|shard| !lost.contains_key(shard));
            }
        }
        let shards = lost.keys().copied().collect();
        let mut waiters = Vec::new();
        for shard in lost.into_values() {
            for batch in shard.batches {
                self.partitions[shard.partition].unwritten_size -= batch.size;
                waiters.extend(batch.waiters);
            }
        }
        Removed { shards, waiters }
    }
}

// Writes and reads.
impl ShardTable {
    /// Adds `commit` to the next write of its shard, which has at most `max_size` bytes.
    pub(in crate::durable) fn push(
        &mut self,
        ownership: Ownership,
        commit: Commit,
        max_size: usize,
        now: Duration,
    ) -> Result<Pushed, Refusal> {
        let shard = self.owned_mut(ownership)?;
        let is_first_call = commit.call.is_some() && shard.calls.is_empty();
        if let Some(call) = commit.call {
            shard.remember_reply(call, now);
        }
        let was_clean = shard.batches.is_empty();
        let growth = shard.push(commit, max_size, now);
        let sequence = shard.last_sequence();
        let partition = shard.partition;
        self.needs_expiry |= is_first_call;
        self.partitions[partition].unwritten_size += growth;
        if was_clean {
            self.partitions[partition].dirty.push_back(ownership.shard);
        }
        Ok(Pushed {
            sequence,
            was_clean,
        })
    }

    /// Counts the last commit of a shard as that of a command, a message or a timer.
    pub(in crate::durable) fn count_commit(&mut self, ownership: Ownership) -> Result<(), Refusal> {
        if let Some(batch) = self.owned_mut(ownership)?.batches.back_mut() {
            batch.commits += 1;
        }
        Ok(())
    }

    /// Returns the next write of as many shards of `partition` as fit into `max_size`.
    pub(super) fn seal_writes(
        &mut self,
        partition: usize,
        max_size: usize,
    ) -> Vec<Arc<ShardWrite>> {
        let mut writes = Vec::new();
        let mut size = 0;
        for shard in &self.partitions[partition].dirty {
            let shard = self.shards.get_mut(shard);
            let Some(batch) = shard.and_then(|shard| shard.batches.front_mut()) else {
                continue;
            };
            size += batch.size;
            if size > max_size && !writes.is_empty() {
                break;
            }
            writes.push(batch.seal());
        }
        writes
    }

    /// Notes that `write` is durable. Returns `None` if its shard has been lost. With `keeps_tail`,
    /// its row of the feed stays in memory.
    pub(in crate::durable) fn acknowledge(
        &mut self,
        write: &ShardWrite,
        keeps_tail: bool,
    ) -> Option<Acknowledged> {
        let shard = self.shards.get_mut(&write.shard);
        let shard = shard.filter(|it| it.ownership.owner == write.owner)?;
        let batch = shard.batches.pop_front()?;
        shard.acknowledged = write.sequence;
        let has_feed_grown = shard.feed.durable < batch.feed_end;
        if has_feed_grown {
            shard.feed.durable = batch.feed_end;
            let key = keeps_tail.then(|| feed_row(batch.feed_end));
            if let Some(key) = key
                && let Some(Some(row)) = write.changes.get(&key)
            {
                shard.feed.remember(key, row);
            }
        }
        let partition = &mut self.partitions[shard.partition];
        // The writes were taken from the front. A shard with more goes to the back.
        if let Some(index) = partition.dirty.iter().position(|it| *it == write.shard) {
            partition.dirty.remove(index);
        }
        if !shard.batches.is_empty() {
            partition.dirty.push_back(write.shard);
        }
        partition.unwritten_size -= batch.size;
        Some(Acknowledged {
            has_feed_grown,
            first_due: batch.first_due,
            commits: batch.commits,
            waiters: batch.waiters,
            messages: batch.messages,
        })
    }

    /// Notes why a write has failed, and returns those who wait for a write to `partition`.
    pub(super) fn begin_outage(&mut self, partition: usize, error: String) -> Vec<Waiter> {
        self.partitions[partition].outage = Some(error);
        let shards = self.shards.values_mut();
        let shards = shards.filter(|it| it.partition == partition);
        let batches = shards.flat_map(|it| &mut it.batches);
        batches.flat_map(|it| it.waiters.drain(..)).collect()
    }

    pub(super) fn end_outage(&mut self, partition: usize) {
        self.partitions[partition].outage = None;
    }

    /// Returns why the last write to `partition` failed.
    pub(in crate::durable) fn outage(&self, partition: usize) -> Option<&str> {
        self.partitions.get(partition)?.outage.as_deref()
    }

    /// Returns whether the entities of `partition` must wait for its writes.
    pub(super) fn is_full(&self, partition: usize) -> bool {
        self.partitions[partition].unwritten_size >= MAX_UNWRITTEN_SIZE
    }

    pub(in crate::durable) fn unwritten_size(&self) -> usize {
        self.partitions.iter().map(|it| it.unwritten_size).sum()
    }

    /// Returns the age of the oldest write or claim that `partition` has not acknowledged.
    pub(in crate::durable) fn unwritten_age(&self, partition: usize, now: Duration) -> Duration {
        let Some(partition) = self.partitions.get(partition) else {
            return Duration::ZERO;
        };
        let shards = partition.dirty.iter().filter_map(|it| self.shards.get(it));
        let writes = shards.filter_map(|it| Some(it.batches.front()?.created_at));
        let oldest = writes.chain(partition.claiming_since).min();
        now.saturating_sub(oldest.unwrap_or(now))
    }

    /// Returns the reads that wait for `partition`.
    pub(super) fn reads(&mut self, partition: usize) -> &mut VecDeque<Read> {
        &mut self.partitions[partition].reads
    }
}

// The calls that can be resent.
impl ShardTable {
    /// Notes an attempt of a call, and returns whether an earlier one has stored its reply.
    /// `remaining` is `None` for a call that is not remembered in memory.
    pub(super) fn check_call(
        &mut self,
        ownership: Ownership,
        command: &Command,
        remaining: Option<Duration>,
        now: Duration,
    ) -> Result<bool, Refusal> {
        let late = || Refusal::Unavailable("the request was delayed for too long".to_owned());
        let id = command.id;
        let attempt = command.attempt;
        let session = self.sessions.entry(id.session).or_insert_with(|| {
            // Also forgets the sessions that have stored no call.
            self.needs_expiry = true;
            KnownSession::default()
        });
        session.finished.extend(command.finished);
        session.idle_since = None;
        let finished = session.finished;
        if finished.deadline > 0 && id.deadline <= finished.deadline {
            return Err(late());
        }
        let shard = self.owned_mut(ownership)?;
        match shard.calls.get(&id) {
            Some(call) if call.is_stored => return Ok(true),
            // The caller may have been told that the later attempt changed nothing.
            Some(call) if call.attempt > attempt => return Err(late()),
            _ => {}
        }
        if let Some(remaining) = remaining.filter(|_| attempt > 1) {
            let is_first_call = shard.calls.is_empty();
            let call = RememberedCall {
                expires_at: now.saturating_add(remaining),
                attempt,
                is_stored: false,
            };
            shard.calls.insert(id, call);
            self.needs_expiry |= is_first_call;
        }
        Ok(false)
    }

    /// Returns whether [`expire_calls`](Self::expire_calls) has new work since the last call.
    pub(in crate::durable) fn take_needs_expiry(&mut self) -> bool {
        std::mem::take(&mut self.needs_expiry)
    }

    /// Forgets the calls that can no longer be resent, and the sessions that have long been idle.
    /// Returns the commits that delete the stored replies.
    pub(super) fn expire_calls(&mut self, now: Duration) -> Vec<(Ownership, Commit)> {
        let mut deletions = Vec::new();
        for shard in self.shards.values_mut() {
            for (first, last) in shard.expire_calls(now, &mut self.sessions) {
                let mut commit = Commit::default();
                commit.delete_range(ShardKey::calls(first, last));
                deletions.push((shard.ownership, commit));
            }
        }
        self.sessions
            .retain(|_, it| now - *it.idle_since.get_or_insert(now) < SESSION_RETENTION);
        deletions
    }

    pub(super) fn has_calls(&self) -> bool {
        self.shards.values().any(|shard| !shard.calls.is_empty())
    }
}
