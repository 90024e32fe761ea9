//! [`ShardQueues`]: how far the queue of each shard has been read, and what is parked in it. It
//! does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use crate::invariant::{Violation, ensure};
use crate::partitions::Partitions;
use crate::shard::state::Ownership;
use crate::store::records::{Position, StoredRetry};
use crate::wall_time::WallTime;

/// The fewest entries that are read from a shard at once.
const MIN_PAGE_LEN: usize = 64;

/// The most unread spans of a shard. Beyond that, the two closest are joined.
const MAX_SPANS: usize = 8;

/// A part of a queue that can have timers which have not been passed to the dispatcher.
#[derive(Debug, Clone, Copy)]
pub(crate) struct UnreadSpan {
    pub(crate) first: Position,
    pub(crate) last_due: WallTime,
}

/// The queues of the open shards. Times are in milliseconds since the Unix epoch.
pub(crate) struct ShardQueues {
    shards: BTreeMap<u32, ShardQueue>,
    /// One for each partition of the store.
    readers: Vec<TimerReader>,
}

struct ShardQueue {
    ownership: Ownership,
    partition: usize,
    parked: BTreeSet<Position>,
    retries: BTreeMap<Position, StoredRetry>,
    /// In order. Nothing between them is read, so that a search for the next timer does not pass
    /// the same cancelled ones again and again.
    unread: Vec<UnreadSpan>,
}

impl ShardQueue {
    fn mark_unread(&mut self, span: UnreadSpan) {
        let spans = &mut self.unread;
        let index = spans.partition_point(|other| other.first < span.first);
        spans.insert(index, span);

        // Joins the spans that touch, and then the closest ones while there are too many.
        loop {
            let pairs = spans.windows(2);
            let gaps = pairs.map(|pair| pair[1].first.due().since(pair[0].last_due));
            let Some((gap, index)) = gaps.zip(0..).min() else {
                return;
            };
            if !gap.is_zero() && spans.len() <= MAX_SPANS {
                return;
            }

            let next = spans.remove(index + 1);
            spans[index].last_due = spans[index].last_due.max(next.last_due);
        }
    }
}

/// What the task that reads the timers of a partition waits for.
#[derive(Default)]
struct TimerReader {
    /// The next due time, if any. An earlier timer must wake it.
    wake_at: Option<WallTime>,
    /// Whether timers are due, but the dispatcher wants none.
    needs_room: bool,
    /// Whether a timer has been added that is due before `wake_at`.
    has_earlier_timer: bool,
}

/// The timers to read next.
pub(crate) struct DueTimers {
    /// The shards to read, and where.
    pub(crate) shards: Vec<(Ownership, UnreadSpan)>,
    /// How many entries to read from each.
    pub(crate) limit: usize,
    /// The next due time of the shards that have nothing due.
    pub(crate) wake_at: Option<WallTime>,
}

impl ShardQueues {
    pub(crate) fn new(partitions: &Partitions) -> Self {
        Self {
            shards: BTreeMap::new(),
            readers: partitions.defaults(),
        }
    }

    pub(crate) fn open(
        &mut self,
        ownership: Ownership,
        partition: usize,
        parked: BTreeSet<Position>,
        retries: BTreeMap<Position, StoredRetry>,
        next_due: Option<Position>,
    ) {
        // An expiry is rounded up to a whole second.
        let last_due = WallTime::LATEST.successor();
        let queue = ShardQueue {
            ownership,
            partition,
            parked,
            retries,
            unread: Vec::from_iter(next_due.map(|first| UnreadSpan { first, last_due })),
        };
        self.shards.insert(ownership.shard, queue);

        self.readers[partition].has_earlier_timer |= next_due.is_some();
    }

    pub(crate) fn remove_shard(&mut self, shard: u32) {
        self.shards.remove(&shard);
    }

    pub(crate) fn park(&mut self, shard: u32, position: Position) {
        if let Some(queue) = self.shards.get_mut(&shard) {
            queue.parked.insert(position);
        }
    }

    /// Returns whether the entry at `position` was parked.
    pub(crate) fn unpark(&mut self, shard: u32, position: Position) -> bool {
        let queue = self.shards.get_mut(&shard);
        queue.is_some_and(|queue| queue.parked.remove(&position))
    }

    /// Sets or removes the retry of the entry at `position`, and returns whether it had one.
    pub(crate) fn set_retry(
        &mut self,
        shard: u32,
        position: Position,
        retry: Option<StoredRetry>,
    ) -> bool {
        let Some(queue) = self.shards.get_mut(&shard) else {
            return false;
        };

        let previous = match retry {
            Some(retry) => queue.retries.insert(position, retry),
            None => queue.retries.remove(&position),
        };
        previous.is_some()
    }

    pub(crate) fn retry(&self, shard: u32, position: Position) -> Option<StoredRetry> {
        self.shards.get(&shard)?.retries.get(&position).copied()
    }

    pub(crate) fn is_parked(&self, shard: u32, position: Position) -> bool {
        let queue = self.shards.get(&shard);
        queue.is_some_and(|queue| queue.parked.contains(&position))
    }

    pub(crate) fn parked_count(&self) -> usize {
        self.shards.values().map(|queue| queue.parked.len()).sum()
    }

    /// Returns the first due time in `shard` that has not been read.
    pub(crate) fn next_due(&self, shard: u32) -> Option<WallTime> {
        Some(self.shards.get(&shard)?.unread.first()?.first.due())
    }

    /// Notes a durable timer.
    pub(crate) fn add_timer(&mut self, shard: u32, position: Position) {
        let Some(queue) = self.shards.get_mut(&shard) else {
            return;
        };
        queue.mark_unread(UnreadSpan {
            first: position,
            last_due: position.due(),
        });

        let reader = &mut self.readers[queue.partition];
        reader.has_earlier_timer |= reader.wake_at.is_none_or(|at| position.due() < at);
    }

    /// Notes that the timers of `shard` in `span` have not been read.
    pub(crate) fn mark_unread(&mut self, shard: u32, span: UnreadSpan) {
        if let Some(queue) = self.shards.get_mut(&shard) {
            queue.mark_unread(span);
        }
    }

    /// Selects about `wanted` due timers of `partition`. The caller must
    /// [mark](Self::mark_unread) in each of the shards what it has not read.
    pub(crate) fn take_due(&mut self, partition: usize, now: WallTime, wanted: usize) -> DueTimers {
        let queues = self.shards.values_mut();
        let queues = queues.filter(|queue| queue.partition == partition);
        let queues = queues.filter_map(|queue| Some((queue.unread.first()?.first, queue)));
        let (mut due, later): (Vec<_>, Vec<_>) = queues.partition(|(next, _)| next.due() <= now);

        let wake_at = later.iter().map(|(next, _)| next.due()).min();
        self.readers[partition] = TimerReader {
            wake_at,
            needs_room: wanted == 0 && !due.is_empty(),
            has_earlier_timer: false,
        };

        due.sort_by_key(|(next, _)| *next);
        due.truncate(wanted.div_ceil(MIN_PAGE_LEN));
        let limit = wanted / due.len().max(1);

        let mut shards = Vec::with_capacity(due.len());
        for (first, queue) in due {
            let begun = queue.unread.extract_if(.., |span| span.first.due() <= now);
            let last_due = begun
                .map(|span| span.last_due)
                .fold(first.due(), WallTime::max);
            shards.push((queue.ownership, UnreadSpan { first, last_due }));
        }

        DueTimers {
            shards,
            limit,
            wake_at,
        }
    }

    /// Returns whether the reader of `partition` must be woken, once for each time that work has
    /// arrived. `wanted` returns how many timers have room.
    pub(crate) fn take_needs_reader(
        &mut self,
        partition: usize,
        wanted: impl FnOnce() -> usize,
    ) -> bool {
        let reader = &mut self.readers[partition];
        let has_room = reader.needs_room && wanted() > 0;
        if has_room {
            reader.needs_room = false;
        }

        let has_earlier_timer = std::mem::take(&mut reader.has_earlier_timer);
        has_earlier_timer || has_room
    }

    /// Returns the ownership of each shard, in the order of their numbers.
    pub(crate) fn ownerships(&self) -> impl Iterator<Item = Ownership> {
        self.shards.values().map(|queue| queue.ownership)
    }

    pub(crate) fn check_invariants(&self) -> Result<(), Violation> {
        for ShardQueue { unread, .. } in self.shards.values() {
            ensure(
                unread.len() <= MAX_SPANS,
                "a queue has a limited number of unread spans",
            )?;
            ensure(
                unread.is_sorted_by(|earlier, later| earlier.last_due < later.first.due()),
                "the unread spans of a queue are in order, and apart",
            )?;
        }

        Ok(())
    }
}
