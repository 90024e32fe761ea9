//! [`History`]: keeps the logs of the cluster and of the database in step.
//!
//! # Design
//!
//! The two logs have a common beginning. A crash leaves the database one batch behind. A restore
//! can leave either of them behind, and after several, each can have batches that the other lacks.
//! The same two steps cover all of that:
//!
//! 1. The database gives back the batches that the cluster lacks, so their rows wait again.
//! 2. It appends the batches that only the cluster has, so their rows no longer wait.
//!
//! Each statement leaves a valid log, so the steps can be interrupted. They need the last common
//! batch, and all after it. If one side has let those expire, only an operator can decide.

use std::time::Duration;

use futures::future::BoxFuture;
use greenroom_resilience::logging;
use tokio::time::Instant;

use super::batch_log::{BatchLog, Presence};
use super::kept::{BatchId, Expired, Tail, TakenBatch};
use super::row::RowId;
use super::table::{InboxTable, in_time};
use crate::error::CommandError;
use crate::handle::OwnedShard;
use crate::runtime::EntityRuntime;
use crate::shard::commit::Commit;
use crate::shard::queue::INBOX_SENDER;
use crate::store::Scan;
use crate::store::records::decode;
use crate::wire::Refusal;

/// The size of the rows after which a statement moves no further batch, so that it ends in time.
const MAX_MOVED_SIZE: usize = 8 << 20;

/// The bounds of the time between two searches for expired batches, which is the retention.
const MIN_EXPIRY_INTERVAL: Duration = Duration::from_secs(1);
const MAX_EXPIRY_INTERVAL: Duration = Duration::from_secs(60);

/// The rows that have been taken. After an error, it must be opened again.
pub(super) struct History<'a> {
    shard: &'a OwnedShard,
    table: &'a dyn InboxTable,
    retention: Duration,
    log: BatchLog,
    /// See [`Tail::begun_at`].
    pub(super) begun_at: i64,
    next_expiry: Instant,
}

impl<'a> History<'a> {
    /// Brings the database's log to the end of the cluster's. Fails while there is a gap.
    pub(super) async fn open(
        shard: &'a OwnedShard,
        table: &'a dyn InboxTable,
        retention: Duration,
    ) -> Result<Self, Refusal> {
        let log = BatchLog::load(shard).await?;
        let tail = in_time(table.tail()).await?;
        let mut history = Self {
            shard,
            table,
            retention,
            log,
            begun_at: tail.begun_at,
            next_expiry: Instant::now(),
        };

        let tail = history.give_back_lost(tail).await?;
        let common = history.find_common(&tail).await?;
        history.log.set_gap(shard, None).await?;
        history.catch_up(common, &tail.prepared).await?;
        Ok(history)
    }

    /// Returns the batch with which both logs end.
    pub(super) const fn last(&self) -> BatchId {
        self.log.last.id
    }

    /// Stores `commit`, which has the messages of `rows`. [`keep`](Self::keep) must follow.
    pub(super) async fn record(
        &mut self,
        commit: Commit,
        rows: Vec<RowId>,
        size: usize,
    ) -> Result<TakenBatch, Refusal> {
        self.log.append(self.shard, commit, rows, size).await
    }

    /// Appends `batches` to the database's log, which ends with `last`.
    pub(super) async fn keep(&self, last: BatchId, batches: &[TakenBatch]) -> Result<(), Refusal> {
        let now = self.shard.engine.wall_time();
        in_time(self.table.keep(last, batches, now)).await
    }

    /// Deletes a few expired batches if it is time, so that no new row has to wait for all of them.
    pub(super) async fn expire_if_due(&mut self) -> Result<(), Refusal> {
        if Instant::now() < self.next_expiry {
            return Ok(());
        }

        let expired = self.expire_rows(self.last()).await?;
        self.log.forget_until(self.shard, expired.until).await?;

        if !expired.has_more {
            let interval = self
                .retention
                .clamp(MIN_EXPIRY_INTERVAL, MAX_EXPIRY_INTERVAL);
            self.next_expiry = Instant::now() + interval;
        }
        Ok(())
    }

    async fn expire_rows(&self, last: BatchId) -> Result<Expired, Refusal> {
        let now = self.shard.engine.wall_time();
        let cutoff = now - self.retention;
        in_time(self.table.expire(last, cutoff)).await
    }

    /// Gives back all kept batches that the cluster lacks, and returns the new end of the log.
    async fn give_back_lost(&self, mut tail: Tail) -> Result<Tail, Refusal> {
        let end = tail.last().sequence;
        while let Some(from) = self.first_to_give_back(&tail).await? {
            in_time(self.table.give_back(tail.last(), from)).await?;
            tail = in_time(self.table.tail()).await?;
        }

        let batches = end - tail.last().sequence;
        if batches > 0 {
            logging::info!(
                batches,
                "this cluster has lost rows of the inbox, and takes them again"
            );
        }
        Ok(tail)
    }

    /// Returns the sequence number from which the next statement gives back all batches.
    async fn first_to_give_back(&self, tail: &Tail) -> Result<Option<i64>, Refusal> {
        let mut first = None;
        let mut size = 0;
        for batch in &tail.batches {
            let presence = self.log.presence(self.shard, batch.id).await?;
            if presence != Presence::Lost || size >= MAX_MOVED_SIZE {
                break;
            }

            first = Some(batch.id.sequence);
            size += batch.size;
        }
        Ok(first)
    }

    /// Returns the batch from which the database can catch up, or reports a gap.
    async fn find_common(&mut self, tail: &Tail) -> Result<BatchId, Refusal> {
        let last = tail.last();
        let gap = match self.log.presence(self.shard, last).await? {
            Presence::Taken => {
                // The consent must not apply to a later gap.
                if tail.accepts_gap {
                    in_time(self.table.close_gap(last, None)).await?;
                }
                return Ok(last);
            }
            Presence::Lost => Some(format!(
                "this cluster was restored from before the oldest row that the inbox keeps, so it \
                 lacks the rows that were taken between its backup and the Unix time {}; send \
                 those again if you need them",
                tail.expired_until / 1_000
            )),
            Presence::Unknown => self.describe_old_database(last).await?,
        };

        if let Some(gap) = gap {
            if !tail.accepts_gap {
                return Err(self.report(&gap).await?);
            }
            logging::warn!(gap, "an operator has accepted a gap in the inbox");
        }

        // One statement could not delete them all in time.
        while self.expire_rows(last).await?.has_more {}

        let forgotten = self.log.forgotten.id;
        in_time(self.table.close_gap(last, Some(forgotten))).await?;
        Ok(forgotten)
    }

    /// Describes the gap of a database whose log ends with `last`, before the cluster's begins.
    async fn describe_old_database(&self, last: BatchId) -> Result<Option<String>, Refusal> {
        let until = self.log.forgotten.inserted_until;
        let rows = in_time(self.table.count_inserted_until(until)).await?;

        let is_new_inbox = last == BatchId::default() && rows == 0;
        Ok((!is_new_inbox).then(|| {
            format!(
                "the database of the inbox was restored from before the oldest row that this \
                 cluster remembers, so {rows} waiting rows may have taken effect already; delete \
                 those that have, among the rows with `inserted_at < to_timestamp({}.{:03})`",
                (until + 1) / 1_000,
                (until + 1) % 1_000
            )
        }))
    }

    /// Records `gap`, and returns the refusal to go on.
    async fn report(&mut self, gap: &str) -> Result<Refusal, Refusal> {
        let error = format!("{gap}, and then run `{}`", self.table.accept_statement());
        if self.log.gap.as_ref() != Some(&error) {
            logging::error!(error, "the inbox has a gap, and waits for an operator");
        }

        self.log.set_gap(self.shard, Some(error.clone())).await?;
        Ok(Refusal::Unavailable(error))
    }

    /// Appends the cluster's batches after `common` to the database's log.
    async fn catch_up(&self, common: BatchId, prepared: &[i64]) -> Result<(), Refusal> {
        let mut last = common;
        while last != self.last() {
            let mut batches = self.log.read_after(self.shard, last.sequence).await?;
            let mut size = 0;
            batches.retain(|batch| {
                let fits = size < MAX_MOVED_SIZE;
                size += batch.size;
                fits
            });

            check_not_prepared(&batches, prepared)?;
            self.keep(last, &batches).await?;
            last = batches.last().expect("the first batch fits").id;
        }

        let batches = last.sequence - common.sequence;
        if batches > 0 {
            logging::info!(
                batches,
                "the database of the inbox has caught up with the rows that this cluster has taken"
            );
        }
        Ok(())
    }
}

/// A restore can turn a committed transaction back into a prepared one. Its rows would appear only
/// after their batch has been appended, and be taken again.
fn check_not_prepared(batches: &[TakenBatch], prepared: &[i64]) -> Result<(), Refusal> {
    let rows = batches.iter().flat_map(|batch| &batch.rows);
    let mut transactions = rows.map(|row| row.transaction & i64::from(u32::MAX));

    match transactions.find(|transaction| prepared.contains(transaction)) {
        Some(transaction) => Err(Refusal::Unavailable(format!(
            "this cluster has taken rows of the transaction {transaction}, which is only prepared \
             in the restored database; find it in `pg_prepared_xacts`, and commit it"
        ))),
        None => Ok(()),
    }
}

impl EntityRuntime {
    /// Describes the gap for which the inbox waits after a restore, if there is one. The text ends
    /// with the remedy. This node need not have started the inbox.
    ///
    /// # Errors
    ///
    /// Fails if the store or the shard coordinator is unavailable.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    #[doc(hidden)]
    pub fn inbox_gap(&self) -> BoxFuture<'_, Result<Option<String>, CommandError>> {
        Box::pin(async move {
            let types = self.entity_types().await?;
            if !types.iter().any(|name| **name == *INBOX_SENDER) {
                return Ok(None);
            }

            let scan = Scan::of_key(self.sharding().shard_of(INBOX_SENDER), BatchLog::key());
            let records = self.node().read_all(INBOX_SENDER, vec![scan], 1).await?;
            let Some((_, record)) = records.iter().flatten().next() else {
                return Ok(None);
            };

            let log: BatchLog = decode(record).map_err(Refusal::from)?;
            Ok(log.gap)
        })
    }
}
