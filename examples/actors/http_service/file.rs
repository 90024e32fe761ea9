//! A store backed by a redb file. Each change is synced to disk before it is acknowledged.
//!
//! An fsync takes milliseconds, so changes that arrive during one are batched into the next (group
//! commit). Each account actor waits for its change to commit, so the changes in a batch belong to
//! different accounts and cannot conflict.

use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction};
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_blocking;

use crate::store::{Account, AccountChange, AccountName, Store, StoreError, Transfer};

/// The balance and the number of sent transfers, by account name.
const ACCOUNTS: TableDefinition<'_, &str, (u64, u64)> = TableDefinition::new("accounts");
/// The recipient and the amount, by the ID of the pending transfer.
const TRANSFERS: TableDefinition<'_, &str, (&str, u64)> = TableDefinition::new("transfers");

/// The maximum number of changes per transaction.
const MAX_BATCH_SIZE: usize = 256;

type CommitRequest = (AccountChange, oneshot::Sender<Result<bool, String>>);

pub struct FileStore {
    database: Arc<Database>,
    changes: mpsc::Sender<CommitRequest>,
}

impl FileStore {
    /// Opens the database at `path`, creating it if necessary.
    pub fn open(path: &Path) -> Result<Self, StoreError> {
        let database = Arc::new(Database::create(path)?);

        // Opening a table for writing creates it, so that readers always find both.
        let transaction = database.begin_write()?;
        transaction.open_table(ACCOUNTS)?;
        transaction.open_table(TRANSFERS)?;
        transaction.commit()?;

        let (changes, requests) = mpsc::channel(MAX_BATCH_SIZE);
        let writer_database = Arc::clone(&database);
        std::thread::Builder::new()
            .name("store".to_owned())
            .spawn(move || run_writer(&writer_database, requests))?;

        Ok(Self { database, changes })
    }
}

/// Commits requests in batches until the store is dropped.
fn run_writer(database: &Database, mut requests: mpsc::Receiver<CommitRequest>) {
    let mut batch = Vec::new();
    while let Some(first) = requests.blocking_recv() {
        batch.push(first);
        while batch.len() < MAX_BATCH_SIZE
            && let Ok(request) = requests.try_recv()
        {
            batch.push(request);
        }

        let written = write_batch(database, &batch);
        for (index, (_, reply)) in batch.drain(..).enumerate() {
            let result = match &written {
                Ok(applied) => Ok(applied[index]),
                Err(error) => Err(error.to_string()),
            };
            // The caller may have stopped waiting.
            drop(reply.send(result));
        }
    }
}

/// Commits `batch` in one transaction, and returns for each change whether it was applied.
fn write_batch(database: &Database, batch: &[CommitRequest]) -> Result<Vec<bool>, StoreError> {
    // The default durability is `Immediate`, so `commit` returns only after the fsync.
    let transaction = database.begin_write()?;
    let applied = batch
        .iter()
        .map(|(change, _)| apply_change(&transaction, change))
        .collect::<Result<_, _>>()?;
    transaction.commit()?;

    Ok(applied)
}

fn apply_change(
    transaction: &WriteTransaction,
    change: &AccountChange,
) -> Result<bool, StoreError> {
    let mut transfers = transaction.open_table(TRANSFERS)?;
    if let Some(id) = &change.incoming {
        let was_pending = transfers.remove(id.as_str())?.is_some();
        if !was_pending {
            return Ok(false);
        }
    }

    if let Some(Transfer { id, to, amount }) = &change.outgoing {
        transfers.insert(id.as_str(), (to.as_str(), *amount))?;
    }

    let row = (change.account.balance, change.account.transfers_sent);
    let mut accounts = transaction.open_table(ACCOUNTS)?;
    accounts.insert(change.name.as_str(), row)?;

    Ok(true)
}

#[async_trait]
impl Store for FileStore {
    async fn load(&self, name: &AccountName) -> Result<Option<Account>, StoreError> {
        let database = Arc::clone(&self.database);
        let name = name.clone();
        spawn_blocking(move || {
            let accounts = database.begin_read()?.open_table(ACCOUNTS)?;
            let row = accounts.get(name.as_str())?;
            Ok(row.map(|row| {
                let (balance, transfers_sent) = row.value();
                Account {
                    balance,
                    transfers_sent,
                }
            }))
        })
        .await?
    }

    async fn commit(&self, change: AccountChange) -> Result<bool, StoreError> {
        let (reply, response) = oneshot::channel();
        self.changes
            .send((change, reply))
            .await
            .map_err(|_| "the writer thread has exited")?;

        Ok(response.await??)
    }

    async fn pending(&self, limit: usize) -> Result<Vec<Transfer>, StoreError> {
        let database = Arc::clone(&self.database);
        spawn_blocking(move || {
            let transfers = database.begin_read()?.open_table(TRANSFERS)?;

            let mut pending = Vec::new();
            for row in transfers.iter()?.take(limit) {
                let (id, transfer) = row?;
                let (to, amount) = transfer.value();
                pending.push(Transfer {
                    id: id.value().to_owned(),
                    to: to.parse()?,
                    amount,
                });
            }

            Ok(pending)
        })
        .await?
    }
}
