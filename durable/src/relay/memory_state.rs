//! [`Tables`]: the contents of a `MemoryInbox`, which follow the rules of those in PostgreSQL.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use greenroom::Failure;
use tokio::time::Instant;

use super::kept::{BatchId, Expired, KeptBatch, MAX_BATCHES, OUT_OF_STEP, Tail, TakenBatch};
use super::message::tag_of;
use super::row::{Row, RowId};
use super::table::{Filter, Page, Unread};
use crate::wall_time::{WallTime, millis};

/// All that a restore replaces.
#[derive(Clone, Default)]
pub(super) struct Tables {
    /// By [`Row::transaction`] and number.
    waiting: BTreeMap<(i64, i64), StoredRow>,
    /// The [`Row::transaction`] of each row that was given back.
    returned: BTreeMap<RowId, i64>,
    /// The oldest first.
    taken: VecDeque<StoredBatch>,
    expired: BatchId,
    expired_until: WallTime,
    pub(super) accepts_gap: bool,
    open: BTreeSet<i64>,
    next_transaction: i64,
    last_number: i64,
}

#[derive(Clone)]
pub(super) struct StoredRow {
    pub(super) row: Row,
    pub(super) committed_at: Instant,
}

#[derive(Clone)]
struct StoredBatch {
    id: BatchId,
    taken_at: WallTime,
    rows: Vec<StoredRow>,
}

// Transactions.
impl Tables {
    pub(super) fn begin(&mut self) -> i64 {
        let id = self.next_transaction;
        self.next_transaction += 1;
        self.open.insert(id);
        id
    }

    pub(super) const fn next_number(&mut self) -> i64 {
        self.last_number += 1;
        self.last_number
    }

    pub(super) fn end(&mut self, transaction: i64, committed: Vec<Row>) {
        self.open.remove(&transaction);
        for row in committed {
            let committed_at = Instant::now();
            self.insert(StoredRow { row, committed_at });
        }
    }

    pub(super) fn dump(&self) -> Self {
        Self {
            open: BTreeSet::new(),
            ..self.clone()
        }
    }

    fn insert(&mut self, stored: StoredRow) {
        let key = (stored.row.transaction, stored.row.id.number);
        self.waiting.insert(key, stored);
    }
}

// The rows that wait.
impl Tables {
    pub(super) fn waiting(&self) -> impl Iterator<Item = &StoredRow> {
        self.waiting.values()
    }

    pub(super) fn read(&self, unread: &Unread, filter: Filter<'_>, max_size: usize) -> Page {
        let mut page = Page {
            rows: Vec::new(),
            next: None,
            invisible: Unread {
                from: self.next_transaction,
                earlier: self.open.clone(),
            },
        };

        let mut size = 0;
        for StoredRow { row, .. } in self.waiting() {
            let is_wanted = || match filter {
                Filter::Only { tags, until } => {
                    row.transaction <= until && tags.contains(&tag_of(&row.message))
                }
                Filter::Except(tags) => !tags.contains(&tag_of(&row.message)),
            };
            if !unread.contains(row.transaction) || !is_wanted() {
                continue;
            }

            size += row.size();
            if size > max_size && !page.rows.is_empty() {
                page.next = Some(row.transaction);
                break;
            }
            page.rows.push(row.clone());
        }
        page
    }

    fn remove(&mut self, id: RowId) -> Option<StoredRow> {
        let transaction = self.returned.remove(&id).unwrap_or(id.transaction);
        let key = (transaction, id.number);

        // After a restore, a new row can have the same key.
        if self.waiting.get(&key)?.row.id != id {
            return None;
        }
        self.waiting.remove(&key)
    }
}

// The log. See `KeptRows`.
impl Tables {
    pub(super) fn check_in_step(&self, last: BatchId) -> Result<(), Failure> {
        if self.taken.back().map_or(self.expired, |batch| batch.id) != last {
            return Err(Failure::message(OUT_OF_STEP));
        }
        Ok(())
    }

    pub(super) fn tail(&self) -> Tail {
        let newest = self.taken.iter().rev().take(MAX_BATCHES);
        let batches = newest.map(|batch| KeptBatch {
            id: batch.id,
            size: batch.rows.iter().map(|stored| stored.row.size()).sum(),
        });

        Tail {
            batches: batches.collect(),
            expired: self.expired,
            expired_until: self.expired_until.as_millis().cast_signed(),
            begun_at: i64::MIN,
            accepts_gap: self.accepts_gap,
            prepared: Vec::new(),
        }
    }

    pub(super) fn keep(&mut self, batches: &[TakenBatch], now: WallTime) {
        for TakenBatch { id, rows, .. } in batches {
            let rows = rows.iter().filter_map(|row| self.remove(*row)).collect();
            self.taken.push_back(StoredBatch {
                id: *id,
                taken_at: now,
                rows,
            });
        }
    }

    pub(super) fn give_back(&mut self, from: i64) {
        let first = self.waiting.keys().next();
        let mut place = first.map_or(0, |(transaction, _)| 0.min(*transaction));

        while let Some(batch) = self.taken.pop_back_if(|batch| batch.id.sequence >= from) {
            for mut stored in batch.rows.into_iter().rev() {
                place -= 1;
                stored.row.transaction = place;
                self.returned.insert(stored.row.id, place);
                self.insert(stored);
            }
        }
    }

    pub(super) fn expire(&mut self, cutoff: WallTime) -> Expired {
        let mut oldest = self.taken.iter().take(MAX_BATCHES);
        let last_due = oldest.rposition(|batch| batch.taken_at < cutoff);
        if let Some(index) = last_due {
            self.expired = self.taken[index].id;
            self.expired_until = self.taken[index].taken_at;
            self.taken.drain(..=index);
        }

        Expired {
            until: self.expired.sequence,
            has_more: last_due.is_some(),
        }
    }

    pub(super) fn close_gap(&mut self, restart_after: Option<BatchId>) {
        self.accepts_gap = false;
        if let Some(id) = restart_after {
            self.taken.clear();
            self.expired = id;
        }
    }
}

/// The clock of the database, in milliseconds since the Unix epoch. A row that is inserted after a
/// restore has ended must not seem older than that, or its work would be in doubt.
#[derive(Default)]
pub(super) struct Clock {
    /// The wall time of a node at some instant.
    reference: Option<(u64, Instant)>,
    latest: u64,
}

impl Clock {
    /// Follows the slowest node, so that a clock that a fault has advanced hides no doubt.
    pub(super) fn observe(&mut self, now: WallTime) {
        let now = now.as_millis();
        if self.estimate().is_none_or(|estimate| now < estimate) {
            self.reference = Some((now, Instant::now()));
        }
    }

    pub(super) fn now(&mut self) -> i64 {
        self.latest = self.latest.max(self.estimate().unwrap_or(0));
        self.latest.cast_signed()
    }

    /// Makes all later times differ from the earlier ones, because a restore takes no time here.
    pub(super) const fn tick(&mut self) {
        self.latest += 1;
    }

    fn estimate(&self) -> Option<u64> {
        let (time, instant) = self.reference?;
        Some(time + millis(instant.elapsed()))
    }
}
