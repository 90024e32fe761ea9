//! [`BatchLog`]: the cluster's copy of the log of batches, which has only the IDs of the rows.
//!
//! Its keys begin with `TAKEN_ROWS` of the sender of the inbox:
//!
//! | Rest of the key | Value |
//! | --- | --- |
//! | none | The [`RowId`]s that a cluster of format 2 took last |
//! | `LOG` | [`BatchLog`] |
//! | `BATCH`, sequence number | [`TakenBatch`] |

use serde::{Deserialize, Serialize};

use super::kept::{BatchId, MAX_BATCHES, TakenBatch};
use super::row::RowId;
use crate::engine::BacklogLimit;
use crate::handle::OwnedShard;
use crate::shard::commit::Commit;
use crate::shard::queue::INBOX_SENDER;
use crate::shard::state::AwaitedWrite;
use crate::store::records::{EntityKeys, decode, digest, encode};
use crate::wire::Refusal;

const LOG: u8 = 0;
const BATCH: u8 = 1;

/// After an error, a value may differ from the stored one, and must be loaded again.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct BatchLog {
    pub(super) last: LogPosition,
    /// The last batch whose record has been deleted.
    pub(super) forgotten: LogPosition,
    /// Describes the gap for which the relay waits. It is stored so that any node can report it.
    pub(super) gap: Option<String>,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct LogPosition {
    pub(super) id: BatchId,
    /// See [`TakenBatch::inserted_until`].
    pub(super) inserted_until: i64,
}

/// Whether the cluster has taken a batch.
#[derive(PartialEq, Eq)]
pub(super) enum Presence {
    Taken,
    Lost,
    /// The batch is older than all that the cluster remembers.
    Unknown,
}

impl BatchLog {
    pub(super) fn key() -> Vec<u8> {
        [EntityKeys(INBOX_SENDER).taken_rows(), vec![LOG]].concat()
    }

    /// Returns the log, all of which is durable.
    pub(super) async fn load(shard: &OwnedShard) -> Result<Self, Refusal> {
        shard.flush(AwaitedWrite::Last).await?;
        if let Some(record) = shard.get(Self::key()).await? {
            return Ok(decode(&record)?);
        }

        // These rows may still be in the table.
        let mut log = Self::default();
        let key = EntityKeys(INBOX_SENDER).taken_rows();
        if let Some(record) = shard.get(key.clone()).await? {
            let mut commit = Commit::default();
            commit.delete(key);
            log.append(shard, commit, decode(&record)?, 0).await?;
        }
        Ok(log)
    }

    /// Stores `commit` together with a new batch of `rows`, which take `size` bytes of a page.
    pub(super) async fn append(
        &mut self,
        shard: &OwnedShard,
        mut commit: Commit,
        rows: Vec<RowId>,
        size: usize,
    ) -> Result<TakenBatch, Refusal> {
        let previous = self.last;
        let [token, _] = digest(&encode(&(previous.id.token, &rows)));
        let times = rows.iter().map(|row| row.inserted_at);
        let batch = TakenBatch {
            id: BatchId {
                sequence: previous.id.sequence + 1,
                token: token.cast_signed(),
            },
            inserted_until: times.fold(previous.inserted_until, i64::max),
            size,
            rows,
        };

        self.last = LogPosition::of(&batch);
        commit.put(batch_key(batch.id.sequence), encode(&batch));
        self.store(shard, commit).await?;
        Ok(batch)
    }

    pub(super) async fn presence(
        &self,
        shard: &OwnedShard,
        id: BatchId,
    ) -> Result<Presence, Refusal> {
        if id == self.last.id || id == self.forgotten.id {
            return Ok(Presence::Taken);
        }
        if id.sequence < self.forgotten.id.sequence {
            return Ok(Presence::Unknown);
        }

        let is_stored = self.has_record(id.sequence);
        if is_stored && read_batch(shard, id.sequence).await?.id == id {
            Ok(Presence::Taken)
        } else {
            Ok(Presence::Lost)
        }
    }

    /// Returns the next batches after the one with the number `sequence`, and at least one.
    pub(super) async fn read_after(
        &self,
        shard: &OwnedShard,
        sequence: i64,
    ) -> Result<Vec<TakenBatch>, Refusal> {
        debug_assert!(self.has_record(sequence + 1), "a batch follows");

        let keys = batch_key(sequence + 1)..batch_key(self.last.id.sequence + 1);
        let page = shard.scan(keys, MAX_BATCHES).await?;
        if page.records.is_empty() {
            return Err(missing(sequence + 1));
        }

        let batches = page.records.iter().map(|(_, value)| decode(value));
        Ok(batches.collect::<Result<_, _>>()?)
    }

    /// Deletes the batches up to the one with the number `sequence`.
    pub(super) async fn forget_until(
        &mut self,
        shard: &OwnedShard,
        sequence: i64,
    ) -> Result<(), Refusal> {
        if !self.has_record(sequence) {
            return Ok(());
        }

        let mut commit = Commit::default();
        commit.delete_range(batch_key(self.forgotten.id.sequence + 1)..batch_key(sequence + 1));
        self.forgotten = LogPosition::of(&read_batch(shard, sequence).await?);
        self.store(shard, commit).await
    }

    pub(super) async fn set_gap(
        &mut self,
        shard: &OwnedShard,
        gap: Option<String>,
    ) -> Result<(), Refusal> {
        if self.gap == gap {
            return Ok(());
        }

        self.gap = gap;
        self.store(shard, Commit::default()).await
    }

    const fn has_record(&self, sequence: i64) -> bool {
        self.forgotten.id.sequence < sequence && sequence <= self.last.id.sequence
    }

    /// Stores this record together with `commit`, and returns once they are durable.
    async fn store(&self, shard: &OwnedShard, mut commit: Commit) -> Result<(), Refusal> {
        commit.put(Self::key(), encode(self));
        shard.settings().check_size(&commit)?;

        let committed = shard.commit(commit, BacklogLimit::Normal)?;
        shard
            .flush(AwaitedWrite::Sequence(committed.sequence))
            .await
    }
}

impl LogPosition {
    const fn of(batch: &TakenBatch) -> Self {
        Self {
            id: batch.id,
            inserted_until: batch.inserted_until,
        }
    }
}

fn batch_key(sequence: i64) -> Vec<u8> {
    let prefix = EntityKeys(INBOX_SENDER).taken_rows();
    [&prefix[..], &[BATCH], &sequence.to_be_bytes()].concat()
}

async fn read_batch(shard: &OwnedShard, sequence: i64) -> Result<TakenBatch, Refusal> {
    let record = shard.get(batch_key(sequence)).await?;
    Ok(decode(&record.ok_or_else(|| missing(sequence))?)?)
}

fn missing(sequence: i64) -> Refusal {
    Refusal::failed(format_args!(
        "the store lacks the record of batch {sequence} of the inbox"
    ))
}
