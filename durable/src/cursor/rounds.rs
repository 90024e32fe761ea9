//! [`Plan`]: divides the work of a projection into rounds.
//!
//! # Design
//!
//! A *round* handles the next items of one shard, or in exactly-once mode those of several shards,
//! because a transaction for each would cost more than their few items. A shard is in one round at
//! a time. After a failure it has rounds of its own, which start with one item. So it gets exactly
//! as far as the item that fails, and holds up no other shard.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use greenroom_resilience::Backoff;

use super::progress::Cursor;
use crate::shard::feed::{Content, Item};
use crate::shard::state::{Ownership, Shard};
use crate::store::provenance::ImportedCursor;
use crate::wire::Refusal;

/// The settings of a projection on which its rounds depend.
#[derive(Clone)]
pub(crate) struct RoundConfig {
    /// The most rounds that run at once in one partition of the store.
    pub(crate) concurrency: usize,
    /// The most items in a round.
    pub(crate) batch_size: usize,
    pub(crate) shards_per_round: usize,
    pub(crate) backoff: Backoff,
    /// Whether it may start after the events that the retention has deleted.
    pub(crate) starts_at_oldest: bool,
    /// Whether its handler tolerates repeats, so that the progress need not be stored at once.
    pub(crate) can_repeat_items: bool,
    /// Whether a restore can leave its read model ahead of the entities without its noticing.
    pub(crate) pauses_after_restore: bool,
}

/// The work of one round in one shard.
pub(crate) struct Part {
    pub(crate) ownership: Ownership,
    pub(crate) generation: u64,
    pub(crate) imported: Option<Arc<ImportedCursor>>,
    #[cfg(feature = "postgres")]
    pub(crate) layout: u32,
    /// The offset of the first of `items`.
    pub(crate) offset: u64,
    /// Set if `items` are not from the feed, but the stored entities after this key.
    pub(crate) scanned: Option<Arc<str>>,
    /// The number of deletions that were handled before `items`.
    deletions: u64,
    /// The offsets of the durable items.
    pub(crate) feed: Range<u64>,
    pub(crate) is_verified: bool,
    /// The most items to read.
    pub(crate) limit: usize,
    pub(crate) items: Vec<Item>,
    /// The number of `items` that have taken effect.
    pub(crate) handled: usize,
    pub(crate) error: Option<Refusal>,
}

impl Part {
    /// Creates a part for up to `limit` items at the offset of `cursor`.
    fn new(shard: &Shard, cursor: &Cursor, limit: usize) -> Self {
        let feed = shard.feed();
        Self {
            ownership: shard.ownership(),
            generation: cursor.stored.generation,
            imported: cursor.stored.imported.clone(),
            #[cfg(feature = "postgres")]
            layout: feed.layout,
            offset: cursor.stored.offset,
            scanned: cursor.stored.scanned.clone(),
            deletions: cursor.stored.deletions,
            feed: feed.start..feed.durable,
            is_verified: cursor.is_verified,
            limit,
            items: Vec::new(),
            handled: 0,
            error: None,
        }
    }

    /// Returns the offset of the cursor after the first `count` items.
    pub(crate) const fn offset_after(&self, count: usize) -> u64 {
        match self.scanned {
            Some(_) => self.offset,
            None => self.offset + count as u64,
        }
    }

    /// Returns the number of handled deletions after the first `count` items.
    pub(crate) fn deletions_after(&self, count: usize) -> u64 {
        let items = self.items.iter().take(count);
        let deletions = items.filter(|item| item.content == Content::Deletion);
        self.deletions + deletions.count() as u64
    }

    /// Returns how far the scan of the stored entities has got after the first `count` items.
    pub(crate) fn scanned_after(&self, count: usize) -> Option<Arc<str>> {
        let before = self.scanned.as_ref()?;
        let last = self.items[..count].last();
        Some(Arc::clone(last.map_or(before, |item| &item.entity)))
    }
}

/// What the projector of one projection and one partition asks for.
#[derive(Clone, Copy)]
pub(crate) struct PlanRequest<'a> {
    pub(crate) name: &'a str,
    pub(crate) partition: usize,
    /// The most rounds that it can start.
    pub(crate) room: usize,
    /// The shard of its last part. The shards take turns, and continue after this one.
    pub(crate) last_shard: u32,
}

/// The rounds to start. Each of their parts must be passed back to the engine when it has ended.
#[derive(Default)]
pub(crate) struct Plan {
    pub(crate) rounds: Vec<Vec<Part>>,
    /// The uptime at which the next retry is due.
    pub(crate) retry_at: Option<Duration>,
    /// The shards that begin no round until they have been checked for a restore.
    pub(crate) unchecked: Vec<Ownership>,
}

/// A [`Plan`] to which shards are being added.
pub(super) struct Planner<'a> {
    config: &'a RoundConfig,
    uptime: Duration,
    room: usize,
    /// The items that the last round can still take.
    items_left: usize,
    retries_left: usize,
    pub(super) plan: Plan,
}

impl<'a> Planner<'a> {
    /// Creates a plan for up to `room` rounds, beside `retrying` ones that follow a failure.
    pub(super) fn new(
        config: &'a RoundConfig,
        uptime: Duration,
        room: usize,
        retrying: usize,
    ) -> Self {
        // Items that keep timing out must leave a round for the other shards.
        let max_retries = (config.concurrency - 1).max(1);
        Self {
            config,
            uptime,
            room,
            items_left: 0,
            retries_left: max_retries.saturating_sub(retrying),
            plan: Plan::default(),
        }
    }

    /// Adds a part for `shard` if `cursor` can start one. Returns `false` if there is no room.
    pub(super) fn add(&mut self, shard: &Shard, cursor: &mut Cursor) -> bool {
        let behind = shard.feed().durable.saturating_sub(cursor.stored.offset);
        let is_done = behind == 0 && cursor.is_following();
        if is_done || cursor.is_running || cursor.is_delivering || cursor.stored.is_paused {
            return true;
        }

        if cursor.retry_at > self.uptime {
            let earliest = self.plan.retry_at.get_or_insert(cursor.retry_at);
            *earliest = cursor.retry_at.min(*earliest);
            return true;
        }

        let is_retry = cursor.failures > 0;
        if is_retry {
            if self.retries_left == 0 {
                return true;
            }
            self.retries_left -= 1;
        }

        let rounds = &mut self.plan.rounds;
        let has_room = |round: &Vec<Part>| round.len() < self.config.shards_per_round;
        let can_join = !is_retry && self.items_left > 0 && rounds.last().is_some_and(has_room);
        if !can_join {
            if rounds.len() == self.room {
                return false;
            }
            rounds.push(Vec::new());
            self.items_left = self.config.batch_size;
        }

        let wanted = match cursor.stored.scanned {
            Some(_) => cursor.page_len,
            None => cursor.page_len.min(behind.max(1) as usize),
        };
        let limit = wanted.min(self.items_left);
        self.items_left = if is_retry { 0 } else { self.items_left - limit };

        cursor.is_running = true;
        let round = rounds.last_mut().expect("a round was just added");
        round.push(Part::new(shard, cursor, limit));
        true
    }
}
