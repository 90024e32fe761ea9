//! The deletion of old events, and of the items of the feed that point to them.
//!
//! # Design
//!
//! A deletion is a [`Trim`] in the shard's queue, like a timer. If it is due while a projection
//! still needs the events, it is postponed.

use std::time::Duration;

use super::commit::Commit;
use super::context::CommitContext;
use super::feed::Feed;
use crate::store::records::{EntityKeys, Queued, Trim, encode, feed_row};
use crate::wall_time::WallTime;

/// The most events or items that one write deletes, because a deletion blocks the store.
const TRIM_STEP: u64 = 10_000;

/// The shortest time by which a trim is postponed.
const MIN_POSTPONEMENT: Duration = Duration::from_secs(1);

/// The longest such time.
const MAX_POSTPONEMENT: Duration = Duration::from_hours(1);

impl CommitContext<'_> {
    /// Enqueues the trim that `commit` has scheduled, now that its items begin at `feed_end`.
    pub(crate) fn enqueue_scheduled_trim(self, commit: &mut Commit, feed_end: u64) {
        let Some(mut trim) = commit.trim.take() else {
            return;
        };
        trim.offset = feed_end + commit.feed_len;

        let size = commit.size;
        let reserved = Commit::size_of_trim(&trim);
        let due = self.trim_due(&trim).unwrap_or(trim.time);
        self.enqueue_trim(commit, due, trim);

        debug_assert!(
            commit.size - size <= reserved,
            "a trim must fit into the size that was reserved for it"
        );
        commit.size = size;
    }

    /// Adds the next step of `trim` to `commit`, and enqueues the rest. `slowest` is the lowest
    /// offset that a projection has in `feed`.
    pub(crate) fn trim(
        self,
        commit: &mut Commit,
        feed: &mut Feed,
        slowest: Option<u64>,
        mut trim: Trim,
    ) {
        let Some(due) = self.trim_due(&trim) else {
            return;
        };

        let next = if due > self.now {
            due
        } else if slowest.is_some_and(|offset| offset < trim.offset) {
            self.now
                + self
                    .now
                    .since(due)
                    .clamp(MIN_POSTPONEMENT, MAX_POSTPONEMENT)
        } else {
            delete_step(commit, feed, &mut trim);
            self.now
        };

        if !trim.events.is_empty() {
            self.enqueue_trim(commit, next, trim);
            return;
        }

        // The items of a deleted entity stay in the feed for the retention, like any others.
        trim.is_deletion = false;
        if feed.start < trim.offset
            && let Some(due) = self.trim_due(&trim)
        {
            self.enqueue_trim(commit, next.max(due), trim);
        }
    }

    /// Returns when `trim` is due, or `None` if events are now kept forever.
    fn trim_due(self, trim: &Trim) -> Option<WallTime> {
        if trim.is_deletion {
            return Some(trim.time);
        }

        let retention = self.settings.config.event_retention?;
        Some(trim.time + retention)
    }

    fn enqueue_trim(self, commit: &mut Commit, due: WallTime, trim: Trim) {
        let position = self.position(due.min(WallTime::LATEST));
        commit.enqueue(position, encode(&Queued::Trim(trim)));
    }
}

impl Feed {
    /// Adds the deletion of the rows that end at `offset` or before to `commit`.
    pub(crate) fn delete_rows(&mut self, offset: u64, commit: &mut Commit) {
        if self.start < offset {
            commit.delete_range(feed_row(self.start)..feed_row(offset + 1));
            self.start = offset;
        }
    }
}

/// Deletes up to [`TRIM_STEP`] items and events of `trim`.
fn delete_step(commit: &mut Commit, feed: &mut Feed, trim: &mut Trim) {
    // The feed goes first, so that it never points to an event that the retention has deleted.
    if !trim.is_deletion {
        feed.delete_rows(trim.offset.min(feed.start + TRIM_STEP), commit);
    }

    let may_delete_events = trim.is_deletion || feed.start >= trim.offset;
    if trim.events.is_empty() || !may_delete_events {
        return;
    }

    let step = trim.events.start..trim.events.end.min(trim.events.start + TRIM_STEP);
    trim.events.start = step.end;

    // Earlier events are left if their trim was due under another retention.
    let is_last_step = trim.events.is_empty();
    let first = if is_last_step { 0 } else { step.start };
    commit.delete_range(EntityKeys(&trim.entity).events(first..step.end));
}
