//! [`Table`]: rows in a journal that transactions change.

use std::collections::BTreeMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use greenroom::codec::{self, CodecError, Stored};
use greenroom::{ActorResult, Failure};
use greenroom_protocols_core::two_phase::{BranchOutcome, Decision};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, timeout_at};

use super::resource::ResourceManager;
use super::table_transaction::{LockOwner, RowMap, TableTransaction};
use super::{NoVoteReason, ParticipantLog, ParticipantRecord, TransactionId, Vote};
use crate::journal::{Batch, CheckpointedLog, Journal};

/// The rows, by their numbers.
const ROWS_KEYSPACE: u8 = 0;
/// What is prepared, by its number.
const PREPARED_KEYSPACE: u8 = 1;
/// What is known of transactions.
const LOG_KEYSPACE: u8 = 2;

/// For so long a work waits for a row that another transaction has locked.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);

/// Something that can be done to a table.
pub trait TableOperation: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// What the table keeps under each key.
    type Row: Serialize + DeserializeOwned + Clone + Send + Sync + 'static;

    /// The schema version of rows. Raise it for an [incompatible change](codec), and implement
    /// [`migrate_row`](Self::migrate_row). Default: 1.
    const ROW_VERSION: u32 = 1;

    /// Converts a row of another [`ROW_VERSION`](Self::ROW_VERSION).
    ///
    /// # Errors
    ///
    /// Fails by default. The table then does not open.
    fn migrate_row(row: Stored<'_>) -> Result<Self::Row, CodecError> {
        row.unsupported()
    }

    /// Does it. It may be done again with other rows, and what it does may be lost: nothing but the
    /// rows is to change.
    ///
    /// # Errors
    ///
    /// If it can't be done. Whoever wants the transaction is told why.
    fn execute(&self, rows: &mut TableTransaction<'_, Self::Row>) -> ActorResult;
}

/// Rows by their keys, in memory and in a journal, that transactions change. Where one changes
/// something, nobody else sees or changes what it has seen or changed there before it has an end.
/// Where it only looks, it lets go at once: what it has to rely on until its end it puts back as it
/// was.
pub struct TransactionalTable<W: TableOperation> {
    journal: Journal,
    /// The claim on the journal, and the participant that it is for.
    claim: OnceLock<(Journal, String)>,
    state: Mutex<Option<State<W::Row>>>,
    /// Something was locked, and is not any more.
    released: Notify,
}

struct State<R> {
    /// Each with the number of its record.
    rows: RowMap<(u64, R)>,
    locks: RowMap<LockOwner>,
    prepared: BTreeMap<TransactionId, (u64, WriteSet)>,
    log: CheckpointedLog<ParticipantLog, ParticipantRecord>,
    /// The number of the next record of a row, or of what is prepared.
    next_index: u64,
}

/// What a transaction does here if it is committed.
#[derive(Serialize, Deserialize)]
struct WriteSet {
    conflict_retries: u32,
    /// The encoded rows; `None` for a removal.
    changes: RowMap<Option<Bytes>>,
    locked_keys: Vec<String>,
}

/// What comes of the attempt to do something.
enum ExecutionResult {
    Vote(Vote),
    Blocked,
    Executed(WriteSet),
}

fn encode_rows<W: TableOperation>(
    rows: RowMap<Option<W::Row>>,
) -> Result<RowMap<Option<Bytes>>, CodecError> {
    let encode = |(key, row): (String, Option<W::Row>)| {
        let record = row
            .map(|row| codec::encode(W::ROW_VERSION, &row))
            .transpose();
        let record = record.map_err(|error| error.in_record(format_args!("row {key:?}")))?;
        Ok((key, record.map(Bytes::from)))
    };
    rows.into_iter().map(encode).collect()
}

fn decode_row<W: TableOperation>(key: &str, record: &[u8]) -> Result<W::Row, CodecError> {
    codec::decode(record, W::ROW_VERSION, W::migrate_row)
        .map_err(|error| error.in_record(format_args!("row {key:?}")))
}

fn encode_record<T: Serialize + ?Sized>(record: &T) -> Result<Vec<u8>, Failure> {
    Ok(postcard::to_allocvec(record)?)
}

impl<R: Serialize + DeserializeOwned + Clone> State<R> {
    async fn open<W: TableOperation<Row = R>>(journal: &Journal) -> Result<Self, Failure> {
        let mut state = Self {
            rows: BTreeMap::new(),
            locks: BTreeMap::new(),
            prepared: BTreeMap::new(),
            log: CheckpointedLog::open(journal, LOG_KEYSPACE, ParticipantLog::apply).await?,
            next_index: 0,
        };
        for (index, row) in journal.read_all(ROWS_KEYSPACE).await? {
            let (key, row): (String, &[u8]) = postcard::from_bytes(&row)?;
            let row = decode_row::<W>(&key, row)?;
            state.rows.insert(key, (index, row));
            state.next_index = index + 1;
        }
        for (index, write_set) in journal.read_all(PREPARED_KEYSPACE).await? {
            let (id, write_set): (TransactionId, WriteSet) = postcard::from_bytes(&write_set)?;
            for (key, row) in &write_set.changes {
                row.as_ref()
                    .map(|row| decode_row::<W>(key, row))
                    .transpose()?;
            }
            state.lock(&id, &write_set);
            state.prepared.insert(id, (index, write_set));
            state.next_index = state.next_index.max(index + 1);
        }
        Ok(state)
    }

    fn lock(&mut self, id: &TransactionId, write_set: &WriteSet) {
        let conflict_retries = write_set.conflict_retries;
        for key in &write_set.locked_keys {
            let id = id.clone();
            self.locks.insert(
                key.clone(),
                LockOwner {
                    conflict_retries,
                    id,
                },
            );
        }
    }

    fn allocate_index(&mut self) -> u64 {
        self.next_index += 1;
        self.next_index - 1
    }

    fn execute<W: TableOperation<Row = R>>(
        &self,
        owner: &LockOwner,
        operations: &[W],
    ) -> ExecutionResult {
        let mut rows = TableTransaction::new(&self.rows, &self.locks, owner);
        let result = operations.iter().try_for_each(|operation| {
            // It sees only what it may change, and that is dropped.
            let result = catch_unwind(AssertUnwindSafe(|| operation.execute(&mut rows)));
            result.unwrap_or_else(|_| Err(Failure::message("it has panicked")))
        });
        match (rows.blocked, result) {
            (Some(true), _) => ExecutionResult::Blocked,
            (Some(false), _) => ExecutionResult::Vote(Vote::No(NoVoteReason::LockConflict)),
            (None, Err(reason)) => {
                ExecutionResult::Vote(Vote::No(NoVoteReason::Declined(reason.to_string())))
            }
            (None, Ok(())) if rows.changes.is_empty() => ExecutionResult::Vote(Vote::ReadOnly),
            (None, Ok(())) => match encode_rows::<W>(rows.changes) {
                Ok(changes) => ExecutionResult::Executed(WriteSet {
                    conflict_retries: owner.conflict_retries,
                    changes,
                    locked_keys: rows.accessed_keys.into_iter().collect(),
                }),
                Err(error) => {
                    ExecutionResult::Vote(Vote::No(NoVoteReason::Declined(error.to_string())))
                }
            },
        }
    }

    /// Changes the rows.
    fn apply<W: TableOperation<Row = R>>(
        &mut self,
        changes: RowMap<Option<Bytes>>,
        batch: &mut Batch,
    ) -> ActorResult {
        for (key, change) in changes {
            let existing = self.rows.get(&key).map(|(index, _)| *index);
            if let Some(row) = change {
                let index = existing.unwrap_or_else(|| self.allocate_index());
                batch.put(ROWS_KEYSPACE, index, encode_record(&(&key, &row))?);
                let row = decode_row::<W>(&key, &row)?;
                self.rows.insert(key, (index, row));
            } else if let Some(index) = existing {
                batch.delete_range(ROWS_KEYSPACE, index..=index);
                self.rows.remove(&key);
            }
        }
        Ok(())
    }
}

impl<W: TableOperation> TransactionalTable<W> {
    /// A table in this journal, which nobody else uses.
    #[must_use]
    pub fn new(journal: Journal) -> Self {
        Self {
            journal,
            claim: OnceLock::new(),
            state: Mutex::new(None),
            released: Notify::new(),
        }
    }

    /// The rows after all that was committed here by now; none before the table
    /// [takes part](super::Party::open) in transactions.
    ///
    /// # Cancel safety
    ///
    /// Looking changes nothing.
    pub async fn rows(&self) -> BTreeMap<String, W::Row> {
        let state = self.state.lock().await;
        let rows = state.iter().flat_map(|state| &state.rows);
        rows.map(|(key, (_, row))| (key.clone(), row.clone()))
            .collect()
    }
}

/// What is asked for before it was opened.
fn not_open() -> Failure {
    Failure::message("the table is not open")
}

impl<W: TableOperation> ResourceManager for TransactionalTable<W> {
    type Operation = W;

    async fn recover(&self, name: &str) -> Result<ParticipantLog, Failure> {
        let owner = format!("table {name:?}");
        if self
            .claim
            .get()
            .is_none_or(|(_, current)| *current != owner)
        {
            let journal = self.journal.claim(&owner).await?;
            // A second claim has failed above.
            drop(self.claim.set((journal, owner)));
        }
        // After a failure a journal may be read, and not written any more.
        self.journal.write(Batch::default()).await?;
        let mut guard = self.state.lock().await;
        let state = guard.insert(State::open::<W>(&self.journal).await?);
        Ok(state.log.state().clone())
    }

    async fn prepare(
        self: Arc<Self>,
        record: ParticipantRecord,
        operations: Vec<W>,
    ) -> Result<Vote, Failure> {
        let deadline = Instant::now() + LOCK_TIMEOUT;
        let id = record.id().clone();
        let conflict_retries = match &record {
            ParticipantRecord::Prepared(_, info) => info.conflict_retries,
            // It holds nothing that others wait for, so it may always wait itself.
            ParticipantRecord::Finished(..) => u32::MAX,
        };
        let owner = LockOwner {
            conflict_retries,
            id,
        };
        let (mut guard, write_set) = loop {
            let mut released = pin!(self.released.notified());
            // Before it looks, so that nothing is released unseen in between.
            released.as_mut().enable();
            let guard = self.state.lock().await;
            match guard
                .as_ref()
                .ok_or_else(not_open)?
                .execute(&owner, &operations)
            {
                ExecutionResult::Executed(write_set) => break (guard, write_set),
                ExecutionResult::Vote(Vote::ReadOnly) => {
                    drop(guard);
                    // What it has seen may not be durable yet.
                    self.journal.write(Batch::default()).await?;
                    return Ok(Vote::ReadOnly);
                }
                ExecutionResult::Vote(vote) => return Ok(vote),
                ExecutionResult::Blocked => drop(guard),
            }
            if timeout_at(deadline, released).await.is_err() {
                return Ok(Vote::No(NoVoteReason::LockConflict));
            }
        };
        let state = guard.as_mut().ok_or_else(not_open)?;
        let mut batch = Batch::default();
        state.log.append(&record, &mut batch);
        if matches!(record, ParticipantRecord::Finished(..)) {
            state.apply::<W>(write_set.changes, &mut batch)?;
        } else {
            let index = state.allocate_index();
            batch.put(
                PREPARED_KEYSPACE,
                index,
                encode_record(&(&owner.id, &write_set))?,
            );
            state.lock(&owner.id, &write_set);
            state.prepared.insert(owner.id, (index, write_set));
        }
        // While nobody else can begin anything, so that all is written in the order in which it
        // was done.
        let pending_write = self.journal.submit(batch).await?;
        drop(guard);
        pending_write.await?;
        Ok(Vote::Yes)
    }

    async fn finish(
        self: Arc<Self>,
        record: ParticipantRecord,
        _is_forced: bool,
    ) -> Result<(), Failure> {
        let mut guard = self.state.lock().await;
        let state = guard.as_mut().ok_or_else(not_open)?;
        let mut batch = Batch::default();
        state.log.append(&record, &mut batch);
        if let Some((index, write_set)) = state.prepared.remove(record.id()) {
            batch.delete_range(PREPARED_KEYSPACE, index..=index);
            write_set
                .locked_keys
                .iter()
                .for_each(|key| drop(state.locks.remove(key)));
            if matches!(
                record,
                ParticipantRecord::Finished(_, BranchOutcome::Decided(Decision::Commit))
            ) {
                state.apply::<W>(write_set.changes, &mut batch)?;
            }
        }
        let pending_write = self.journal.submit(batch).await?;
        drop(guard);
        self.released.notify_waiters();
        Ok(pending_write.await?)
    }

    async fn locks(&self, id: &TransactionId) -> Vec<String> {
        let state = self.state.lock().await;
        let prepared = state.as_ref().and_then(|state| state.prepared.get(id));
        prepared.map_or_else(Vec::new, |(_, write_set)| write_set.locked_keys.clone())
    }
}

impl<W: TableOperation> fmt::Debug for TransactionalTable<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TransactionalTable")
            .field(&self.journal)
            .finish()
    }
}
