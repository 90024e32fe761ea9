//! [`Cursor`]: the progress of a projection in one shard, and the callers that wait for it.

use std::sync::Arc;
use std::time::Duration;

use greenroom_protocols::internal::retry_delay;

use super::rounds::{Part, RoundConfig};
use crate::effects::{Action, Effects};
use crate::shard::commit::Commit;
use crate::shard::feed::{FeedKind, Item, MAX_PAGE_SIZE};
use crate::store::records::{ShardKey, StoredCursor};
use crate::wall_time::{Now, WallTime};
use crate::wire::{Refusal, Response};

/// The number of items that are read first. It is small, because their size is not known yet.
const FIRST_PAGE_LEN: usize = 4;

/// The error of a cursor that a restore has paused.
const RESTORED: &str = "the cluster was restored, so the read model may have changes that were \
    lost; clear it and rebuild the projection, or resume the projection if it has none";

/// The first handled item whose progress waits for the timer.
#[derive(Clone, Copy)]
pub(crate) struct Unsaved {
    pub(super) offset: u64,
    pub(crate) time: WallTime,
}

/// A caller that waits for the projection.
pub(crate) struct Caller {
    /// The uptime at which it gives up. Asking `reply` whether it has would take a lock.
    pub(crate) deadline: Duration,
    pub(crate) reply: Response<()>,
}

impl Caller {
    fn has_left(&self, now: Now) -> bool {
        self.deadline <= now.uptime
    }
}

/// A caller that waits until the projection has reached `offset`.
struct OffsetWaiter {
    offset: u64,
    caller: Caller,
}

pub(crate) struct Cursor {
    pub(crate) stored: StoredCursor,
    pub(crate) unsaved: Option<Unsaved>,
    /// The time of the oldest item that is not handled, or an estimate of it.
    pub(crate) behind_since: Option<WallTime>,
    /// Whether the offset is known to agree with the one in the user's database.
    pub(super) is_verified: bool,
    /// Whether it is in a round.
    pub(super) is_running: bool,
    /// Whether messages for the items before the offset may be undelivered.
    pub(super) is_delivering: bool,
    pub(super) page_len: usize,
    /// The number of attempts in a row that have failed.
    pub(super) failures: u32,
    /// The uptime before which it begins no round.
    pub(super) retry_at: Duration,
    waiters: Vec<OffsetWaiter>,
    /// The callers that have paused it, and wait until its round has ended.
    pausers: Vec<Caller>,
}

impl Cursor {
    pub(super) const fn new(stored: StoredCursor) -> Self {
        Self {
            stored,
            unsaved: None,
            behind_since: None,
            is_verified: false,
            is_running: false,
            is_delivering: true,
            page_len: FIRST_PAGE_LEN,
            failures: 0,
            retry_at: Duration::ZERO,
            waiters: Vec::new(),
            pausers: Vec::new(),
        }
    }

    pub(crate) const fn is_running(&self) -> bool {
        self.is_running
    }

    pub(crate) const fn failures(&self) -> u32 {
        self.failures
    }

    /// Returns whether all that remains to do is in the feed, from its offset on.
    pub(super) const fn is_following(&self) -> bool {
        self.is_verified && self.stored.scanned.is_none()
    }

    pub(super) const fn has_work(&self) -> bool {
        let is_behind = self.behind_since.is_some() || !self.is_following();
        self.is_running || self.is_delivering || (is_behind && !self.stored.is_paused)
    }

    /// Returns whether the items before `offset` are known to have taken effect.
    pub(crate) fn has_reached(&self, offset: u64) -> bool {
        self.is_following() && !self.is_delivering && offset <= self.stored.offset
    }

    /// Returns the commit that stores it as the cursor of the projection `name`.
    pub(crate) fn to_commit(&self, name: &str) -> Commit {
        Commit::of_cursor(name, &self.stored)
    }
}

// What an operator does.
impl Cursor {
    pub(crate) const fn pause(&mut self) {
        self.stored.is_paused = true;
        self.forget_failures();
    }

    /// Continues. The operator thereby says that the read model is not ahead of `cluster_id`.
    pub(crate) fn resume(&mut self, cluster_id: u8) {
        self.stored.is_paused = false;
        self.stored.cluster_id = Some(cluster_id);
        self.stored.error.take_if(|error| error == RESTORED);

        // The user's database may have been restored.
        self.is_verified = false;
        self.forget_failures();
    }

    /// Starts again as `generation`.
    pub(crate) fn rebuild(&mut self, generation: u64, kind: FeedKind, cluster_id: u8) {
        debug_assert!(generation > self.stored.generation, "generations must rise");
        self.stored = StoredCursor {
            generation,
            ..StoredCursor::new(kind)
        };
        self.resume(cluster_id);
    }

    /// Waits for an operator, because the read model may be ahead of the restored entities.
    pub(crate) fn pause_after_restore(&mut self) {
        self.pause();
        self.stored.error = Some(RESTORED.to_owned());
    }

    const fn forget_failures(&mut self) {
        self.failures = 0;
        self.retry_at = Duration::ZERO;
    }
}

// The callers that wait.
impl Cursor {
    /// Keeps `caller` until [`answer_waiters`](Self::answer_waiters) has an answer for `offset`.
    pub(crate) fn add_waiter(
        &mut self,
        now: Now,
        offset: u64,
        caller: Caller,
        effects: &mut Effects,
    ) {
        // Searching only before the list grows keeps the cost per caller constant.
        if self.waiters.len() == self.waiters.capacity() {
            let has_left = |waiter: &mut OffsetWaiter| waiter.caller.has_left(now);
            for waiter in self.waiters.extract_if(.., has_left) {
                effects.push(Action::DropReply(waiter.caller.reply));
            }
            self.waiters.reserve(self.waiters.len());
        }

        self.waiters.push(OffsetWaiter { offset, caller });
    }

    /// Answers the callers whose offsets have been reached. If the projection is stuck, the others
    /// ask again, and so learn why.
    pub(crate) fn answer_waiters(&mut self, effects: &mut Effects) {
        let is_stuck = self.stored.is_paused || self.stored.error.is_some();

        let mut waiters = std::mem::take(&mut self.waiters);
        let is_answered = |waiter: &mut OffsetWaiter| is_stuck || self.has_reached(waiter.offset);
        for OffsetWaiter { offset, caller } in waiters.extract_if(.., is_answered) {
            let result = if self.has_reached(offset) {
                Ok(())
            } else {
                Err(Refusal::Unavailable("it is paused or failing".to_owned()))
            };
            effects.push(Action::Reply(caller.reply, result));
        }
        self.waiters = waiters;
    }

    /// Keeps `caller` until the running round has ended.
    pub(crate) fn add_pauser(&mut self, now: Now, caller: Caller, effects: &mut Effects) {
        debug_assert!(self.is_running, "only the end of a round answers a pauser");
        for pauser in self.pausers.extract_if(.., |pauser| pauser.has_left(now)) {
            effects.push(Action::DropReply(pauser.reply));
        }

        self.pausers.push(caller);
    }

    pub(crate) fn take_pausers(&mut self) -> Vec<Response<()>> {
        self.pausers.drain(..).map(|pauser| pauser.reply).collect()
    }

    /// Ends the cursor. Those who wait for it ask again.
    pub(super) fn close(self, effects: &mut Effects) {
        let waiters = self.waiters.into_iter().map(|waiter| waiter.caller);
        for caller in waiters.chain(self.pausers) {
            effects.push(Action::DropReply(caller.reply));
        }
    }
}

// The end of a round.
impl Cursor {
    /// Notes that `stored` has been committed with the messages for the items before it.
    pub(crate) fn on_messages_committed(&mut self, stored: StoredCursor) {
        self.stored = stored;
        self.is_delivering = true;
    }

    /// Moves past the handled items of `part`, in a durable feed that ends at `feed_end`.
    pub(super) fn advance(&mut self, part: &Part, feed_end: u64, now: Now) {
        self.stored.offset = part.offset_after(part.handled);
        self.stored.scanned = part.scanned_after(part.handled);
        self.stored.deletions = part.deletions_after(part.handled);
        self.is_verified = part.is_verified;

        let next = part.items.get(part.handled).or_else(|| part.items.last());
        let since = next.map(|item| item.time).or(self.behind_since);
        let is_behind = self.stored.offset < feed_end || self.stored.scanned.is_some();
        self.behind_since = is_behind.then(|| since.unwrap_or(now.wall));
    }

    pub(super) fn on_success(&mut self, part: &Part) {
        let size: usize = part.items.iter().map(Item::size).sum();
        self.page_len = if size > MAX_PAGE_SIZE / 2 {
            part.items.len().div_ceil(2)
        } else {
            self.page_len.max(2 * part.handled)
        };

        // A round that was undone because of another shard has proved nothing.
        if part.handled == part.items.len() {
            self.failures = 0;
            self.stored.error = None;
        }
    }

    /// Delays the next round after `part` has failed. `random` is for the jitter.
    pub(super) fn on_failure(&mut self, config: &RoundConfig, part: &Part, now: Now, random: u64) {
        let earlier = if part.handled > 0 { 0 } else { self.failures };
        self.failures = earlier.saturating_add(1);

        let delay = retry_delay(&config.backoff, self.failures, Duration::ZERO, random);
        self.retry_at = now.uptime.saturating_add(delay);

        // The entities report an outage of their store or a lost lease.
        if let Some(Refusal::Failed(text)) = &part.error {
            self.page_len = 1;
            self.stored.error = Some(text.clone());
        }
    }

    /// Returns whether to store what `part` has changed since `before`, or leaves it to the timer.
    pub(super) fn must_save(
        &mut self,
        config: &RoundConfig,
        before: &StoredCursor,
        part: &Part,
    ) -> bool {
        if self.stored == *before {
            return false;
        }

        let unsaved = self.unsaved.unwrap_or_else(|| Unsaved {
            offset: before.offset,
            time: part.items.first().map_or(WallTime::EPOCH, |item| item.time),
        });
        let can_wait = config.can_repeat_items
            && !self.stored.is_paused
            && self.stored.error == before.error
            && self.stored.offset.abs_diff(unsaved.offset) < config.batch_size as u64;

        self.unsaved = can_wait.then_some(unsaved);
        !can_wait
    }
}

impl StoredCursor {
    /// Returns the cursor of a projection that has handled nothing.
    pub(super) fn new(kind: FeedKind) -> Self {
        Self {
            scanned: (kind == FeedKind::States).then(Arc::default),
            ..Self::default()
        }
    }
}

impl Commit {
    /// Returns the commit that stores `cursor` for the projection `name`.
    pub(crate) fn of_cursor(name: &str, cursor: &StoredCursor) -> Self {
        let mut commit = Self::default();
        commit.put(ShardKey::Cursor(name).encode(), cursor.encode());
        commit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callers_are_kept_until_their_deadlines_but_do_not_pile_up() {
        let mut cursor = Cursor::new(StoredCursor::default());
        cursor.is_running = true;
        let mut effects = Effects::default();

        // One caller of each kind per second, who waits for 100 s.
        for second in 1..=5_000 {
            let uptime = Duration::from_secs(second as u64);
            let now = Now {
                uptime,
                wall: WallTime::EPOCH,
            };
            let caller = || Caller {
                deadline: uptime + Duration::from_secs(100),
                reply: Response::ignored(),
            };
            cursor.add_waiter(now, 1, caller(), &mut effects);
            cursor.add_pauser(now, caller(), &mut effects);

            let waiters = cursor.waiters.iter();
            let waiting = waiters.filter(|waiter| !waiter.caller.has_left(now));
            assert_eq!(waiting.count(), second.min(100));
            assert!(cursor.waiters.len() <= 400);
            assert_eq!(cursor.pausers.len(), second.min(100));
        }
    }
}
