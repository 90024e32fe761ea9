//! [`ShardTable`]: the shards of one entity type that this node owns. It does no I/O.

use std::collections::{BTreeMap, VecDeque, btree_map};
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

use super::commit::{Commit, TaskChange};
use super::feed::Feed;
use super::queue::{Pending, Route};
use super::state::{
    AwaitedWrite, KnownSession, Ownership, RememberedCall, Sessions, Shard, Waiter, Waiters,
    WriteProgress,
};
use crate::invariant::{Violation, ensure};
use crate::memory::MAX_BUFFER_SIZE;
use crate::partitions::Partitions;
use crate::store::records::Position;
use crate::store::{Owner, Page, Scan, ShardWrite};
use crate::wall_time::WallTime;
use crate::wire::{Command, Refusal, not_owned};

/// One shard gets this fraction of the unwritten bytes of its partition, so that one whose write
/// keeps failing leaves room for the others.
const SHARD_SHARE_DIVISOR: usize = 8;

/// For how long a late attempt of a forgotten call is recognized. A connection that has stalled is
/// closed much earlier.
const SESSION_RETENTION: Duration = Duration::from_secs(3_600);

/// A read that waits for the store, and the way back to its caller.
pub(crate) struct Read {
    pub(crate) scan: Scan,
    pub(crate) reply: oneshot::Sender<Result<Page, Refusal>>,
    /// When its caller gives up. It then fails, unless the store has it already.
    pub(crate) deadline: Option<Instant>,
}

/// A number of reads and of writes in one partition, since the type was started.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct StoreWork {
    reads: u64,
    writes: u64,
}

/// The shards of one entity type, with their writes, reads and calls. Each `now` is an uptime.
pub(crate) struct ShardTable {
    entity_type: Arc<str>,
    /// Whether a shard can have several writes on their way.
    can_pipeline: bool,
    /// The size of a partition's unacknowledged writes at which its entities wait before a command.
    max_unwritten_size: usize,
    shards: BTreeMap<u32, Shard>,
    partitions: Vec<PartitionQueue>,
    sessions: Sessions,
    /// Whether something has been added that must expire later.
    needs_expiry: bool,
    /// Whether [`try_enter`](Self::try_enter) may have an answer for a request that has waited.
    has_availability_changed: bool,
}

/// The work that waits for one partition of the store.
#[derive(Default)]
struct PartitionQueue {
    /// The shards whose next write can be sent, in the order in which they are served.
    dirty: VecDeque<u32>,
    /// Whether this type is in the queue of the partition's writer.
    is_queued: bool,
    unwritten_size: usize,
    /// Why the last write failed.
    outage: Option<String>,
    /// The host's uptime at the first of the claims that the store has not answered yet.
    claiming_since: Option<Duration>,
    /// Whether a shard has been removed that this node may have to claim again.
    needs_claim: bool,
    reads: VecDeque<Read>,
    /// Whether the reader looks for further reads without being woken.
    is_reading: bool,
    requested: StoreWork,
    /// It includes the work that has failed.
    finished: StoreWork,
}

impl PartitionQueue {
    fn add_if_dirty(&mut self, shard: &mut Shard, can_pipeline: bool) {
        if !shard.is_dirty && shard.next_batch(can_pipeline).is_some() {
            shard.is_dirty = true;
            self.dirty.push_back(shard.ownership.shard);
        }
    }
}

/// What follows from a write that is durable.
pub(crate) struct Acknowledged {
    pub(crate) has_feed_grown: bool,
    /// Its entries of the queue that have a due time.
    pub(crate) timers: Vec<Position>,
    pub(crate) task_changes: Vec<TaskChange>,
    /// The number of commits of commands, messages and timers.
    pub(crate) commits: u64,
    pub(crate) waiters: Waiters,
    pub(crate) messages: Vec<(Route, Pending)>,
}

/// The shards that have been forgotten, and those who wait for their writes.
pub(crate) struct Removed {
    /// In ascending order.
    pub(crate) shards: Vec<u32>,
    pub(crate) waiters: Vec<Waiter>,
}

/// The writes of one call to the store.
#[derive(Default)]
pub(crate) struct StoreCall {
    pub(crate) writes: Vec<Arc<ShardWrite>>,
    /// The size of each.
    pub(crate) sizes: Vec<usize>,
    size: usize,
}

impl StoreCall {
    /// Returns whether a write of `size` can be added. The first one always can.
    pub(crate) const fn has_room(&self, size: usize, max_size: usize) -> bool {
        self.writes.is_empty() || self.size + size <= max_size
    }

    pub(crate) fn push(&mut self, write: Arc<ShardWrite>, size: usize) {
        self.writes.push(write);
        self.sizes.push(size);
        self.size += size;
    }
}

fn owned_mut(
    shards: &mut BTreeMap<u32, Shard>,
    ownership: Ownership,
) -> Result<&mut Shard, Refusal> {
    let shard = shards.get_mut(&ownership.shard);
    let shard = shard.filter(|shard| shard.ownership.owner == ownership.owner);
    shard.ok_or_else(not_owned)
}

// The shards and their claims.
impl ShardTable {
    pub(crate) fn new(entity_type: Arc<str>, partitions: &Partitions, can_pipeline: bool) -> Self {
        Self {
            entity_type,
            can_pipeline,
            max_unwritten_size: MAX_BUFFER_SIZE,
            shards: BTreeMap::new(),
            partitions: partitions.defaults(),
            sessions: Sessions::new(),
            needs_expiry: false,
            has_availability_changed: false,
        }
    }

    /// Returns the shards in the order of their numbers, including those that are not open yet.
    pub(crate) fn values(&self) -> btree_map::Values<'_, u32, Shard> {
        self.shards.values()
    }

    pub(crate) fn get(&self, shard: u32) -> Option<&Shard> {
        self.shards.get(&shard)
    }

    /// Returns the shard, unless it has been lost or claimed again since `ownership` began.
    pub(crate) fn owned(&self, ownership: Ownership) -> Result<&Shard, Refusal> {
        let shard = self.shards.get(&ownership.shard);
        let shard = shard.filter(|shard| shard.ownership.owner == ownership.owner);
        shard.ok_or_else(not_owned)
    }

    pub(super) fn owned_mut(&mut self, ownership: Ownership) -> Result<&mut Shard, Refusal> {
        owned_mut(&mut self.shards, ownership)
    }

    pub(crate) fn feed_mut(&mut self, ownership: Ownership) -> Result<&mut Feed, Refusal> {
        Ok(&mut self.owned_mut(ownership)?.feed)
    }

    /// Adds `shard` as one that is not open yet.
    pub(crate) fn assign(&mut self, shard: u32, partition: usize, owner: Owner) {
        let previous = self
            .shards
            .insert(shard, Shard::new(shard, partition, owner));
        debug_assert!(previous.is_none(), "a shard must have one claim at a time");
    }

    /// Returns the claims for up to `limit` shards of `partition` that are not open yet.
    pub(crate) fn claims(&self, partition: usize, limit: usize) -> Vec<(u32, Owner)> {
        let is_closed = |shard: &&Shard| shard.partition == partition && !shard.is_open;
        let mut closed: Vec<_> = self.shards.values().filter(is_closed).collect();

        // Shards that cannot be opened must not keep the others from their first attempt.
        closed.sort_by_key(|shard| shard.error.is_some());

        let claim = |shard: &Shard| (shard.ownership.shard, shard.ownership.owner);
        closed.into_iter().take(limit).map(claim).collect()
    }

    pub(crate) fn begin_claim(&mut self, partition: usize, now: Duration) {
        self.partitions[partition].claiming_since.get_or_insert(now);
    }

    pub(crate) fn end_claim(&mut self, partition: usize) {
        self.partitions[partition].claiming_since = None;
    }

    /// Notes that the store has accepted `claim`, and has `sequence` writes of its shard.
    pub(crate) fn confirm_claim(&mut self, claim: Ownership, sequence: u64) -> Result<(), Refusal> {
        self.owned_mut(claim)?.acknowledged = sequence;
        Ok(())
    }

    /// Notes why a shard cannot be opened, which its requests are then told.
    pub(crate) fn fail_claim(&mut self, claim: Ownership, error: &str) {
        if let Ok(shard) = self.owned_mut(claim) {
            shard.error = Some(error.to_owned());
            self.has_availability_changed = true;
        }
    }

    /// Replaces a claimed shard by its loaded form, and opens it.
    pub(crate) fn open(&mut self, mut shard: Shard) -> Result<(), Refusal> {
        let claimed = self.owned_mut(shard.ownership)?;
        let can_expire = shard.can_expire();
        shard.is_open = true;
        *claimed = shard;

        self.needs_expiry |= can_expire;
        self.has_availability_changed = true;
        Ok(())
    }

    /// Returns whether an entity of `shard` can handle a request, or `None` if it must wait.
    pub(crate) fn try_enter(&self, shard: u32, epoch: u64) -> Option<Result<Ownership, Refusal>> {
        let shard = self.shards.get(&shard);
        let shard = shard.filter(|shard| shard.ownership.owner.epoch == epoch)?;
        let partition = &self.partitions[shard.partition];

        // A request that cannot enter waits, unless the store has reported an error.
        let limit = self.max_unwritten_size;
        let error = if !shard.is_open || shard.unwritten_size() > limit / SHARD_SHARE_DIVISOR {
            shard.error.clone()
        } else if partition.unwritten_size > limit {
            partition.outage.clone()
        } else {
            return Some(Ok(shard.ownership));
        };
        error.map(|error| Err(Refusal::Unavailable(error)))
    }

    /// Forgets the shards that `is_lost` selects.
    pub(crate) fn remove(&mut self, is_lost: impl Fn(&Shard) -> bool) -> Removed {
        let lost: BTreeMap<_, _> = self
            .shards
            .extract_if(.., |_, shard| is_lost(shard))
            .collect();
        if !lost.is_empty() {
            for partition in &mut self.partitions {
                partition.dirty.retain(|shard| !lost.contains_key(shard));
            }
        }

        let shards = lost.keys().copied().collect();
        let mut waiters = Vec::new();
        for shard in lost.into_values() {
            let partition = &mut self.partitions[shard.partition];
            partition.needs_claim = true;
            self.has_availability_changed = true;

            for batch in shard.batches {
                partition.unwritten_size -= batch.size;
                partition.finished.writes += 1;
                waiters.extend(batch.waiters);
            }
        }

        Removed { shards, waiters }
    }
}

// Writes and reads.
impl ShardTable {
    /// Adds `commit` to the next write of its shard, which has at most `max_size` bytes.
    /// Returns its sequence number.
    pub(crate) fn push(
        &mut self,
        ownership: Ownership,
        commit: Commit,
        max_size: usize,
        now: Duration,
    ) -> Result<u64, Refusal> {
        let shard = owned_mut(&mut self.shards, ownership)?;
        let partition = &mut self.partitions[shard.partition];

        let could_expire = shard.can_expire();
        let previous_sequence = shard.last_sequence();
        let growth = shard.push(&self.entity_type, commit, max_size, now);
        partition.requested.writes += shard.last_sequence() - previous_sequence;
        self.needs_expiry |= !could_expire && shard.can_expire();

        partition.unwritten_size += growth;
        partition.add_if_dirty(shard, self.can_pipeline);
        Ok(shard.last_sequence())
    }

    /// Adds a [checkpoint](super::tail) to the writes of a shard. `position` returns a place in the
    /// queue for a due time.
    pub(crate) fn checkpoint(
        &mut self,
        ownership: Ownership,
        max_size: usize,
        now: Duration,
        position: impl Fn(WallTime) -> Position,
    ) -> Result<(), Refusal> {
        let shard = owned_mut(&mut self.shards, ownership)?;
        for deletion in shard.expire_calls(now, &mut self.sessions) {
            self.push(ownership, deletion, max_size, now)?;
        }

        let commit = self.owned_mut(ownership)?.checkpoint(position);
        let sequence = self.push(ownership, commit, max_size, now)?;
        self.feed_mut(ownership)?.rows_sequence = sequence;
        Ok(())
    }

    /// Returns whether the shard is owned, and `write` has been acknowledged.
    pub(crate) fn is_durable(&self, ownership: Ownership, write: AwaitedWrite) -> bool {
        self.owned(ownership)
            .is_ok_and(|shard| shard.unacknowledged_index(write).is_none())
    }

    /// Adds `waiter` to `write`, or returns it with its result if there is nothing to wait for.
    pub(crate) fn add_waiter(
        &mut self,
        ownership: Ownership,
        write: AwaitedWrite,
        waiter: Waiter,
    ) -> Option<(Waiter, Result<(), Refusal>)> {
        let shard = match self.owned_mut(ownership) {
            Ok(shard) => shard,
            Err(refusal) => return Some((waiter, Err(refusal))),
        };
        let Some(batch) = shard.unacknowledged(write) else {
            return Some((waiter, Ok(())));
        };

        batch.waiters.push(waiter);
        None
    }

    /// Counts the last commit of a shard as that of a command, a message or a timer.
    pub(crate) fn count_commit(&mut self, ownership: Ownership) -> Result<(), Refusal> {
        if let Some(batch) = self.owned_mut(ownership)?.batches.back_mut() {
            batch.commits += 1;
        }
        Ok(())
    }

    /// Adds the next write of as many shards of `partition` to `call` as fit into `max_size`. The
    /// caller must repeat or defer each until it has a result. Returns whether others are left, for
    /// which this type must stay in the writer's queue.
    pub(crate) fn seal_writes(
        &mut self,
        partition: usize,
        call: &mut StoreCall,
        max_size: usize,
    ) -> bool {
        let partition = &mut self.partitions[partition];
        while let Some(shard) = partition.dirty.front() {
            let shard = self
                .shards
                .get_mut(shard)
                .expect("a lost shard leaves the queue");
            if let Some(index) = shard.next_batch(self.can_pipeline) {
                let batch = &mut shard.batches[index];
                let size = batch.size + self.entity_type.len();
                if !call.has_room(size, max_size) {
                    return true;
                }

                batch.progress = match index {
                    0 => WriteProgress::Sent,
                    _ => WriteProgress::Pipelined,
                };
                call.push(Arc::clone(&batch.write), size);
            }

            shard.is_dirty = false;
            partition.dirty.pop_front();
        }

        partition.is_queued = false;
        false
    }

    /// Returns whether the claim under which `write` was made still lasts.
    pub(crate) fn owns(&self, write: &ShardWrite) -> bool {
        self.owned(Ownership::claimed(write.shard, write.owner))
            .is_ok()
    }

    /// Takes back a `write` that was not applied, if it was pipelined. Returns whether it was.
    pub(crate) fn defer(&mut self, write: &ShardWrite) -> bool {
        let shard = self.shards.get_mut(&write.shard);
        if let Some(shard) = shard.filter(|shard| shard.ownership.owner == write.owner)
            && let Some(batch) = shard.unacknowledged(AwaitedWrite::Sequence(write.sequence))
            && batch.progress == WriteProgress::Pipelined
        {
            batch.progress = WriteProgress::Deferred;
            self.partitions[shard.partition].add_if_dirty(shard, self.can_pipeline);
            return true;
        }
        false
    }

    /// Notes that `write` is durable, and acknowledges the first write of its shard if that is.
    /// Call it until it returns `None`.
    pub(crate) fn acknowledge(&mut self, write: &ShardWrite) -> Option<Acknowledged> {
        let shard = self.shards.get_mut(&write.shard);
        let shard = shard.filter(|shard| shard.ownership.owner == write.owner)?;
        if let Some(batch) = shard.unacknowledged(AwaitedWrite::Sequence(write.sequence)) {
            batch.progress = WriteProgress::Durable;
        }

        let partition = &mut self.partitions[shard.partition];
        let limit = self.max_unwritten_size;
        let was_full = shard.unwritten_size() > limit / SHARD_SHARE_DIVISOR
            || partition.unwritten_size > limit;
        let batch = shard
            .batches
            .pop_front_if(|batch| batch.progress == WriteProgress::Durable)?;
        self.has_availability_changed |= was_full;

        shard.acknowledged += 1;
        shard.error = None;
        let has_feed_grown = shard.feed.durable < batch.feed_end;
        shard.feed.durable = batch.feed_end;

        partition.add_if_dirty(shard, self.can_pipeline);
        partition.unwritten_size -= batch.size;
        partition.finished.writes += 1;
        Some(Acknowledged {
            has_feed_grown,
            timers: batch.timers,
            task_changes: batch.task_changes,
            commits: batch.commits,
            waiters: batch.waiters,
            messages: batch.messages,
        })
    }

    /// Notes why `write` to `partition` has failed, and returns those who wait for its shard.
    pub(crate) fn fail(
        &mut self,
        partition: usize,
        write: &ShardWrite,
        error: String,
    ) -> Vec<Waiter> {
        self.partitions[partition].outage = Some(error.clone());
        self.has_availability_changed = true;

        let Ok(shard) = self.owned_mut(Ownership::claimed(write.shard, write.owner)) else {
            return Vec::new();
        };
        shard.error = Some(error);
        let batches = shard.batches.iter_mut();
        batches.flat_map(|batch| batch.waiters.drain(..)).collect()
    }

    pub(crate) fn end_outage(&mut self, partition: usize) {
        self.partitions[partition].outage = None;
    }

    /// Returns why the last write to `partition` failed.
    pub(crate) fn outage(&self, partition: usize) -> Option<&str> {
        self.partitions.get(partition)?.outage.as_deref()
    }

    /// Divides `size` bytes of unacknowledged writes among the partitions.
    pub(crate) fn limit_unwritten_size(&mut self, size: usize) {
        self.max_unwritten_size = size / self.partitions.len();
        self.has_availability_changed = true;
    }

    pub(crate) fn unwritten_size(&self) -> usize {
        let partitions = self.partitions.iter();
        partitions.map(|partition| partition.unwritten_size).sum()
    }

    /// Returns the age of the oldest write or claim that `partition` has not acknowledged.
    pub(crate) fn unwritten_age(&self, partition: usize, now: Duration) -> Duration {
        let shards = self
            .shards
            .values()
            .filter(|shard| shard.partition == partition);
        let Some(partition) = self.partitions.get(partition) else {
            return Duration::ZERO;
        };

        let writes = shards.filter_map(|shard| Some(shard.batches.front()?.created_at));
        let oldest = writes.chain(partition.claiming_since).min();
        now.saturating_sub(oldest.unwrap_or(now))
    }

    pub(crate) fn add_read(&mut self, partition: usize, read: Read) {
        self.partitions[partition].requested.reads += 1;
        self.repeat_read(partition, read);
    }

    pub(crate) fn repeat_read(&mut self, partition: usize, read: Read) {
        self.partitions[partition].reads.push_back(read);
    }

    pub(crate) fn finish_reads(&mut self, partition: usize, count: usize) {
        self.partitions[partition].finished.reads += count as u64;
    }

    /// Returns the work that `partition` has been asked for, without the writes that keep failing.
    pub(crate) fn requested_work(&self, partition: usize) -> StoreWork {
        let is_failing = |shard: &&Shard| shard.partition == partition && shard.error.is_some();
        let failing = self.values().filter(is_failing);

        let mut work = self.partitions[partition].requested;
        work.writes -= failing.map(|shard| shard.batches.len() as u64).sum::<u64>();
        work
    }

    /// Returns whether `partition` has done as much as `work`. Later reads and writes can stand in
    /// for earlier ones, so that one which hangs does not make the whole partition seem stalled.
    pub(crate) fn has_finished(&self, partition: usize, work: StoreWork) -> bool {
        let finished = self.partitions[partition].finished;
        finished.reads >= work.reads && finished.writes >= work.writes
    }

    /// Removes up to `limit` of the reads that wait for `partition`. The reader must call it again
    /// until it returns none.
    pub(crate) fn take_reads(&mut self, partition: usize, limit: usize) -> Vec<Read> {
        let partition = &mut self.partitions[partition];
        let count = partition.reads.len().min(limit);
        partition.is_reading = count > 0;
        partition.reads.drain(..count).collect()
    }
}

// The calls that can be resent.
impl ShardTable {
    /// Notes an attempt of a call, and returns whether an earlier one has stored its reply.
    /// `remaining` is `None` for a call that is not remembered in memory.
    pub(crate) fn check_call(
        &mut self,
        ownership: Ownership,
        command: &Command,
        remaining: Option<Duration>,
        now: Duration,
    ) -> Result<bool, Refusal> {
        let late = || Refusal::Unavailable("the request was delayed for too long".to_owned());
        let id = command.id;
        let attempt = command.attempt;

        let session = match self.sessions.entry(id.session) {
            btree_map::Entry::Occupied(entry) => entry.into_mut(),
            btree_map::Entry::Vacant(entry) => {
                // Also forgets the sessions that have stored no call.
                self.needs_expiry = true;
                entry.insert(KnownSession::default())
            }
        };
        session.finished.extend(command.finished);
        session.idle_since = None;

        let finished = session.finished;
        if finished.deadline > 0 && id.deadline <= finished.deadline {
            return Err(late());
        }

        let shard = self.owned_mut(ownership)?;
        match shard.calls.get(&id) {
            Some(call) if call.record.is_some() => return Ok(true),
            // The caller may have been told that the later attempt changed nothing.
            Some(call) if call.attempt > attempt => return Err(late()),
            _ => {}
        }

        if let Some(remaining) = remaining
            && attempt > 1
        {
            let is_first_call = shard.calls.is_empty();
            let call = RememberedCall {
                expires_at: now.saturating_add(remaining),
                attempt,
                record: None,
            };
            shard.calls.insert(id, call);
            self.needs_expiry |= is_first_call;
        }

        Ok(false)
    }

    /// Forgets the calls that can no longer be resent, and the sessions that have long been idle.
    /// Returns the commits that delete the stored replies.
    pub(crate) fn expire_calls(&mut self, now: Duration) -> Vec<(Ownership, Commit)> {
        let mut deletions = Vec::new();
        for shard in self.shards.values_mut() {
            let commits = shard.expire_calls(now, &mut self.sessions).into_iter();
            deletions.extend(commits.map(|commit| (shard.ownership, commit)));
        }

        self.sessions.retain(|_, session| {
            let idle_since = *session.idle_since.get_or_insert(now);
            now - idle_since < SESSION_RETENTION
        });

        deletions
    }
}

// Who must be woken. Each method returns `true` once for each time that work has arrived.
impl ShardTable {
    /// Returns whether this type must be added to the queue of the writer of `partition`.
    pub(crate) fn take_needs_writer(&mut self, partition: usize) -> bool {
        let partition = &mut self.partitions[partition];
        let needs_writer = !partition.dirty.is_empty() && !partition.is_queued;
        partition.is_queued |= needs_writer;
        needs_writer
    }

    pub(crate) fn take_needs_reader(&mut self, partition: usize) -> bool {
        let partition = &mut self.partitions[partition];
        let needs_reader = !partition.reads.is_empty() && !partition.is_reading;
        partition.is_reading |= needs_reader;
        needs_reader
    }

    pub(crate) fn take_needs_claim(&mut self, partition: usize) -> bool {
        take(&mut self.partitions[partition].needs_claim)
    }

    pub(crate) fn take_needs_expiry(&mut self) -> bool {
        take(&mut self.needs_expiry)
    }

    pub(crate) fn take_availability_change(&mut self) -> bool {
        take(&mut self.has_availability_changed)
    }
}

impl ShardTable {
    pub(crate) fn check_invariants(&self) -> Result<(), Violation> {
        self.shards.values().try_for_each(Shard::check_invariants)?;

        for (index, partition) in self.partitions.iter().enumerate() {
            let shards = self.values().filter(|shard| shard.partition == index);
            let batches = shards.clone().flat_map(|shard| &shard.batches);
            ensure(
                partition.unwritten_size == batches.map(|batch| batch.size).sum::<usize>(),
                "the unwritten size of a partition is that of its writes",
            )?;

            let is_dirty = |number| self.get(number).is_some_and(|shard| shard.is_dirty);
            let dirty = shards.filter(|shard| shard.is_dirty).count();
            ensure(
                partition.dirty.len() == dirty && partition.dirty.iter().copied().all(is_dirty),
                "the queue of a partition has each of its dirty shards once",
            )?;
        }

        Ok(())
    }
}
