//! [`KeptRows`]: the database's copy of the log of batches, which has the rows themselves.

use futures::future::BoxFuture;
use greenroom::Failure;
use serde::{Deserialize, Serialize};

use super::row::RowId;
use crate::wall_time::WallTime;

/// The most batches that one statement lists or deletes.
pub(super) const MAX_BATCHES: usize = 64;

/// The error if the log does not end with the batch that the caller expects.
pub(super) const OUT_OF_STEP: &str = "the database does not end with the rows that this cluster \
    has taken last, so it may have been restored";

/// Each change is atomic, returns once it is durable, and fails unless the log ends with the batch
/// `last`. So neither a restore nor a late statement of an earlier relay can leave a hole in the
/// log. All times are in milliseconds since the Unix epoch.
pub(super) trait KeptRows: Send + Sync {
    /// Returns the end of the log.
    fn tail(&self) -> BoxFuture<'_, Result<Tail, Failure>>;

    /// Appends `batches` at the time `now`, and moves those of their rows that wait into them.
    fn keep<'a>(
        &'a self,
        last: BatchId,
        batches: &'a [TakenBatch],
        now: WallTime,
    ) -> BoxFuture<'a, Result<(), Failure>>;

    /// Removes the batches from the sequence number `from` on. Their rows wait again, in the order
    /// in which they were taken and ahead of all others.
    fn give_back(&self, last: BatchId, from: i64) -> BoxFuture<'_, Result<(), Failure>>;

    /// Deletes the oldest batches that were kept before `cutoff`, also those of earlier owners.
    fn expire(&self, last: BatchId, cutoff: WallTime) -> BoxFuture<'_, Result<Expired, Failure>>;

    /// Uses up the operator's [consent](Tail::accepts_gap). With `restart_after`, it also deletes
    /// all batches, and continues the log after that one.
    fn close_gap(
        &self,
        last: BatchId,
        restart_after: Option<BatchId>,
    ) -> BoxFuture<'_, Result<(), Failure>>;

    /// Returns the statement by which an operator accepts a gap.
    fn accept_statement(&self) -> String;

    /// Returns the number of waiting rows that were inserted up to `time`.
    fn count_inserted_until(&self, time: i64) -> BoxFuture<'_, Result<u64, Failure>>;
}

/// Identifies a batch and all that precede it. The default stands for the start of every log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BatchId {
    /// Counts from 1. A restored cluster uses its numbers again.
    pub(super) sequence: i64,
    /// A hash of the rows and of the previous token.
    pub(super) token: i64,
}

/// The rows that one commit of the cluster has taken.
#[derive(Serialize, Deserialize)]
pub(super) struct TakenBatch {
    pub(super) id: BatchId,
    /// The latest time at which a row of this batch or an earlier one was inserted.
    pub(super) inserted_until: i64,
    /// What the rows took of a page.
    pub(super) size: usize,
    pub(super) rows: Vec<RowId>,
}

pub(super) struct Tail {
    /// Up to [`MAX_BATCHES`], the newest first.
    pub(super) batches: Vec<KeptBatch>,
    /// The last batch that has expired.
    pub(super) expired: BatchId,
    /// When that was kept.
    pub(super) expired_until: i64,
    /// When the log was begun, by the clock of the database.
    pub(super) begun_at: i64,
    /// Whether an operator has allowed the relay to go on despite a gap.
    pub(super) accepts_gap: bool,
    /// The low 32 bits of the IDs of the prepared transactions.
    pub(super) prepared: Vec<i64>,
}

impl Tail {
    pub(super) fn last(&self) -> BatchId {
        self.batches.first().map_or(self.expired, |batch| batch.id)
    }
}

pub(super) struct KeptBatch {
    pub(super) id: BatchId,
    /// What its rows take of a page.
    pub(super) size: usize,
}

pub(super) struct Expired {
    /// The sequence number of this cluster's last batch that has expired, now or earlier.
    pub(super) until: i64,
    /// Whether further batches may be due.
    pub(super) has_more: bool,
}
