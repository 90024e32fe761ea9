//! [`PostgresEventStore`]: an event store in a PostgreSQL database.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::{repeat, zip};
use std::mem;
use std::time::Duration;

use futures::future::{BoxFuture, TryFutureExt, try_join, try_join_all};
use greenroom::codec::CodecError;
use greenroom::prelude::*;
use greenroom::supervision::RestartType;
use greenroom::{ActorRef, AskError, SpawnError, System};
use greenroom_protocols_core::{Epoch, FenceGuard, Fenced};
use serde::Serialize;
use tokio_postgres::Row;
use tokio_postgres::types::{ToSql, Type};

use super::outbox::{OutboxMessage, OutboxMessageId};
use super::store::{AppendRequest, EventError, EventStore, EventStream, OUTBOX_PAGE_SIZE};
use crate::actor_factory::once;
use crate::journal::{JournalError, StorageError};
use crate::postgres::{Pool, Postgres, PostgresError, Transaction, retry};

/// An event store in a PostgreSQL database. Events survive the loss of all nodes and are as durable
/// as the database.
///
/// The store uses the tables `greenroom_events`, `greenroom_outbox`, `greenroom_shard_epochs`,
/// which holds the highest epoch of each shard, and `greenroom_owners`, by which it notices
/// [lost writes](crate::postgres#lost-writes). Missing tables are created. If the store's role may
/// not create tables, run [`SCHEMA_SQL`](Self::SCHEMA_SQL) with another role.
///
/// Concurrent appends from the entities of one node are batched into one transaction.
#[derive(Debug, Clone)]
pub struct PostgresEventStore(ActorRef<PostgresWriterMsg>);

impl PostgresEventStore {
    /// The SQL statements that create the store's tables.
    pub const SCHEMA_SQL: &'static str = SCHEMA_SQL;

    /// Opens the store for entities of type `entity_type`, using one connection. See the
    /// [`postgres`](crate::postgres) module for an example.
    ///
    /// # Errors
    ///
    /// Returns a [`SpawnError`] if the database cannot be reached, `entity_type` is already open on
    /// this node, or the system is shutting down.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the store may still have been opened.
    pub async fn open(
        system: &System,
        entity_type: &str,
        postgres: &Postgres,
    ) -> Result<Self, SpawnError> {
        let writer = PostgresWriter::open(system, entity_type, postgres)
            .await
            .map_err(|error| SpawnError::Failed(error.into()))?;
        let spawn = system.spawn(format!("event-store-{entity_type}"), once(writer));
        Ok(Self(spawn.restart(RestartType::Temporary).await?))
    }
}

/// Maps a failed `ask` to a storage error: without a reply, the outcome of the write is unknown.
fn flatten_reply<T>(reply: Result<Result<T, EventError>, AskError>) -> Result<T, EventError> {
    let to_error = |error: AskError| {
        JournalError::Storage(StorageError::new(error.to_string()).with_source(error)).into()
    };
    reply.unwrap_or_else(|error| Err(to_error(error)))
}

impl EventStore for PostgresEventStore {
    fn load(
        &self,
        entity: &str,
        owner_epoch: Epoch<u32>,
    ) -> BoxFuture<'_, Result<EventStream, EventError>> {
        let load = self.0.load(entity.to_owned(), owner_epoch);
        Box::pin(async { flatten_reply(load.await) })
    }

    fn append(
        &self,
        entity: &str,
        request: Fenced<AppendRequest, u32>,
    ) -> BoxFuture<'_, Result<(), EventError>> {
        let append = self.0.append(entity.to_owned(), request);
        Box::pin(async { flatten_reply(append.await) })
    }

    fn pending_messages(
        &self,
        after: Option<OutboxMessageId>,
    ) -> BoxFuture<'_, Result<Vec<OutboxMessage>, EventError>> {
        let messages = self.0.pending_messages(after);
        Box::pin(async { flatten_reply(messages.await) })
    }
}

/// The maximum wait for another process that is appending to the same shard.
const LOCK_TIMEOUT: &str = "10s";

/// The time limit for reconnecting to the database. It is shorter than the timeout of an `ask`, so
/// that callers get the cause of an outage.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The number of write counters in a database, which bounds the rows that restarts leave behind.
/// Each store picks one at random. Two that share one can miss a loss, but never invent one.
const WRITE_COUNTERS: u64 = 1 << 16;

/// The actor that runs a store's queries. It batches concurrent requests into one round trip and
/// one transaction.
pub(super) struct PostgresWriter {
    system: System,
    entity_type: String,
    pool: Pool,
    /// The name of the row in `greenroom_owners` that counts this store's transactions. A database
    /// loses its most recent commits, so this one row stands for all streams that the store has
    /// loaded or appended to, even if their entities are no longer active.
    counter: String,
    /// The value of the counter after the last acknowledged transaction.
    acknowledged: i64,
    /// The owner epoch (fencing token) of each shard, as confirmed by the database.
    claimed_epochs: BTreeMap<u32, u64>,
    loads: Vec<PendingLoad>,
    appends: BTreeMap<String, PendingAppend>,
    flush_pending: bool,
}

type StoreResult<T> = Result<T, EventError>;

struct PendingLoad {
    entity: String,
    owner_epoch: Epoch<u32>,
    reply: Reply<StoreResult<EventStream>>,
}

struct PendingAppend {
    owner_epoch: Epoch<u32>,
    request: AppendRequest,
    consumes: Option<OutboxMessageId>,
    messages: Vec<(String, OutboxMessage)>,
    reply: Reply<StoreResult<()>>,
}

#[actor(pub(super))]
impl PostgresWriter {
    #[message]
    async fn load(
        &mut self,
        entity: String,
        owner_epoch: Epoch<u32>,
        reply: Reply<StoreResult<EventStream>>,
        ctx: &mut Context<Self>,
    ) {
        self.loads.push(PendingLoad {
            entity,
            owner_epoch,
            reply,
        });
        self.schedule_flush(ctx).await;
    }

    #[message]
    async fn append(
        &mut self,
        entity: String,
        request: Fenced<AppendRequest, u32>,
        reply: Reply<StoreResult<()>>,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        if self.appends.contains_key(&entity) {
            self.flush().await;
        }
        // The database enforces fencing; this guard only unwraps the request.
        let owner_epoch = *request.epoch();
        let mut request = FenceGuard::new(*owner_epoch.scope(), 0).admit(request)?;
        let outbox = mem::take(&mut request.outbox);
        let append = PendingAppend {
            owner_epoch,
            consumes: outbox.consumes.clone(),
            messages: outbox
                .into_messages(&self.entity_type, &entity, request.expected_seq)
                .collect(),
            request,
            reply,
        };
        self.appends.insert(entity, append);
        self.schedule_flush(ctx).await;
        Ok(())
    }

    /// Returns the next page of unconsumed outbox messages with IDs greater than `after`.
    #[message]
    async fn pending_messages(
        &mut self,
        after: Option<OutboxMessageId>,
    ) -> StoreResult<Vec<OutboxMessage>> {
        let after = after.map_or(Vec::new(), |id| id.0.into_bytes());
        let entity_type = self.entity_type.clone().into_bytes();
        let transaction = self.pool.begin().await.map_err(storage_error)?;
        let rows = transaction
            .query_typed(
                SELECT_PENDING_MESSAGES,
                &[
                    (&entity_type, Type::BYTEA),
                    (&after, Type::BYTEA),
                    (&(OUTBOX_PAGE_SIZE as i64), Type::INT8),
                ],
            )
            .await;
        let rows = rows.map_err(storage_error)?;
        transaction
            .finish("ROLLBACK")
            .await
            .map_err(storage_error)?;
        let decode = |row: &Row| postcard::from_bytes(row.get(0)).map_err(storage_error);
        rows.iter().map(decode).collect()
    }

    /// Executes all queued appends and loads.
    #[message]
    async fn flush(&mut self) {
        self.flush_pending = false;
        let appends = mem::take(&mut self.appends);
        if !appends.is_empty() {
            let results = self.append_batch(&appends).await;
            self.send_replies(appends.into_values().map(|append| append.reply), results);
        }
        let loads = mem::take(&mut self.loads);
        if !loads.is_empty() {
            let streams = self.load_batch(&loads).await;
            self.send_replies(loads.into_iter().map(|load| load.reply), streams);
        }
    }
}

impl PostgresWriter {
    async fn open(
        system: &System,
        entity_type: &str,
        postgres: &Postgres,
    ) -> Result<Self, PostgresError> {
        let mut pool = Pool::open(postgres, 1, LOCK_TIMEOUT).await?;
        pool.on_begin("SET TRANSACTION ISOLATION LEVEL READ COMMITTED");
        for table in ["greenroom_outbox", "greenroom_owners"] {
            pool.create_table(table, SCHEMA_SQL).await?;
        }
        Ok(Self {
            system: system.clone(),
            entity_type: entity_type.to_owned(),
            pool,
            counter: format!("event store {}", system.random() % WRITE_COUNTERS),
            acknowledged: 0,
            claimed_epochs: BTreeMap::new(),
            loads: Vec::new(),
            appends: BTreeMap::new(),
            flush_pending: false,
        })
    }

    /// Enqueues a flush behind the requests already in the mailbox, so that they join the batch.
    async fn schedule_flush(&mut self, ctx: &mut Context<Self>) {
        self.flush_pending =
            self.flush_pending || ctx.myself().try_tell(PostgresWriterMsg::Flush).is_ok();
        if !self.flush_pending {
            self.flush().await;
        }
    }

    fn send_replies<T>(
        &mut self,
        replies: impl Iterator<Item = Reply<StoreResult<T>>>,
        results: Result<Vec<StoreResult<T>>, PostgresError>,
    ) {
        match results {
            Ok(results) => replies
                .zip(results)
                .for_each(|(reply, result)| reply.send(result)),
            Err(error) => {
                // The transaction that claimed these epochs may not have committed.
                self.claimed_epochs.clear();
                let error = StorageError::from(error);
                if error.is_data_loss() {
                    self.system.fail(JournalError::from(error.clone()));
                }
                let error = EventError::from(JournalError::from(error));
                replies.for_each(|reply| reply.send(Err(error.clone())));
            }
        }
    }

    async fn begin(&self) -> Result<Transaction, PostgresError> {
        retry(RECONNECT_TIMEOUT, || self.pool.begin()).await
    }

    /// Fails if acknowledged transactions are missing. Otherwise, counts `transaction` if it
    /// `is_write`, and returns the value for `acknowledged` once it has committed.
    async fn check_counter(
        &self,
        transaction: &Transaction,
        is_write: bool,
    ) -> Result<i64, PostgresError> {
        let query = if is_write { COUNT_WRITE } else { SELECT_COUNT };
        let row = transaction
            .query_typed_one(query, &[(&self.counter, Type::TEXT)])
            .await?;
        let stored = row.try_get::<_, Option<i64>>(0)?;
        match stored.unwrap_or(self.acknowledged) {
            stored if stored < self.acknowledged => Err(PostgresError::DataLost(format!(
                "{} acknowledged writes to the events of {:?}",
                self.acknowledged - stored,
                self.entity_type
            ))),
            stored if is_write => Ok(stored + 1),
            _ => Ok(self.acknowledged),
        }
    }

    /// Locks `shards` for an append, and returns the result of [`Self::check_counter`].
    async fn lock_shards(
        &self,
        transaction: &Transaction,
        shards: &[i64],
    ) -> Result<i64, PostgresError> {
        let entity_type = self.entity_type.as_bytes();
        let parameters: [(&(dyn ToSql + Sync), _); 2] =
            [(&entity_type, Type::BYTEA), (&shards, Type::INT8_ARRAY)];
        let lock = transaction.execute_typed(LOCK_SHARDS, &parameters);
        // The statements are pipelined, so they take one round trip.
        let (count, _) = try_join(self.check_counter(transaction, true), lock.err_into()).await?;
        Ok(count)
    }

    async fn append_batch(
        &mut self,
        appends: &BTreeMap<String, PendingAppend>,
    ) -> Result<Vec<StoreResult<()>>, PostgresError> {
        let entity_type = self.entity_type.clone().into_bytes();
        let transaction = self.begin().await?;
        let column = |field: fn(&PendingAppend) -> u64| -> Vec<i64> {
            let values = appends.values().map(field);
            values.map(u64::cast_signed).collect()
        };
        let entities: Vec<_> = appends.keys().map(String::as_bytes).collect();
        let has_snapshot = appends
            .values()
            .map(|append| append.request.snapshot.is_some());
        let consumes = appends
            .values()
            .map(|append| append.consumes.as_ref().map(|id| id.0.as_bytes()));
        let requests = appends.values().map(|append| encode(&append.request));
        let messages = || {
            appends
                .iter()
                .flat_map(|(entity, append)| zip(repeat(entity), &append.messages))
        };
        let senders: Vec<_> = messages().map(|(entity, _)| entity.as_bytes()).collect();
        let target_types: Vec<_> = messages()
            .map(|(_, (entity_type, _))| entity_type.as_bytes())
            .collect();
        let ids: Vec<_> = messages()
            .map(|(_, (_, message))| message.id.0.as_bytes())
            .collect();
        let payloads: Vec<_> = messages()
            .map(|(_, (_, message))| encode(message))
            .collect();
        let shards = column(|it| (*it.owner_epoch.scope()).into());
        let epochs = column(|it| it.owner_epoch.number());
        let expected_seqs = column(|it| it.request.expected_seq);
        let new_seqs = column(|it| it.request.expected_seq + it.request.events.len() as u64);
        let count = self.lock_shards(&transaction, &shards).await?;
        let rows = transaction
            .query_typed(
                APPEND_EVENTS,
                &[
                    (&entity_type, Type::BYTEA),
                    (&entities, Type::BYTEA_ARRAY),
                    (&shards, Type::INT8_ARRAY),
                    (&epochs, Type::INT8_ARRAY),
                    (&expected_seqs, Type::INT8_ARRAY),
                    (&new_seqs, Type::INT8_ARRAY),
                    (&has_snapshot.collect::<Vec<_>>(), Type::BOOL_ARRAY),
                    (&consumes.collect::<Vec<_>>(), Type::BYTEA_ARRAY),
                    (&requests.collect::<Vec<_>>(), Type::BYTEA_ARRAY),
                    (&senders, Type::BYTEA_ARRAY),
                    (&target_types, Type::BYTEA_ARRAY),
                    (&ids, Type::BYTEA_ARRAY),
                    (&payloads, Type::BYTEA_ARRAY),
                ],
            )
            .await?;
        transaction.finish("COMMIT").await?;
        self.acknowledged = count;
        Ok(rows.iter().map(append_result).collect())
    }

    async fn load_batch(
        &mut self,
        loads: &[PendingLoad],
    ) -> Result<Vec<StoreResult<EventStream>>, PostgresError> {
        let entity_type = self.entity_type.clone().into_bytes();
        let transaction = self.begin().await?;
        // Fence previous owners. Claim in sorted order, because appends lock shards in that order.
        let owner_epochs = loads
            .iter()
            .map(|load| (*load.owner_epoch.scope(), load.owner_epoch.number()));
        let claims: BTreeSet<_> = owner_epochs
            .filter(|(shard, epoch)| self.claimed_epochs.get(shard) != Some(epoch))
            .collect();
        let count = self.check_counter(&transaction, !claims.is_empty()).await?;
        for (shard, epoch) in claims {
            let rows_updated = transaction
                .execute_typed(
                    CLAIM_SHARD,
                    &[
                        (&entity_type, Type::BYTEA),
                        (&i64::from(shard), Type::INT8),
                        (&epoch.cast_signed(), Type::INT8),
                    ],
                )
                .await?;
            if rows_updated > 0 {
                self.claimed_epochs.insert(shard, epoch);
            }
        }
        let claimed_epochs = &self.claimed_epochs;
        let streams = loads.iter().map(async |load| {
            if claimed_epochs.get(load.owner_epoch.scope()) != Some(&load.owner_epoch.number()) {
                return Ok(Err(EventError::OwnershipLost));
            }
            let rows = transaction
                .query_typed(
                    LOAD_EVENTS,
                    &[
                        (&entity_type, Type::BYTEA),
                        (&load.entity.as_bytes(), Type::BYTEA),
                    ],
                )
                .await;
            rows.map(|rows| decode_stream(&rows))
        });
        // The queries are pipelined, so they take one round trip.
        let streams = try_join_all(streams).await?;
        transaction.finish("COMMIT").await?;
        self.acknowledged = count;
        Ok(streams)
    }
}

/// Converts a row returned by [`APPEND_EVENTS`] to the result of that append.
fn append_result(row: &Row) -> StoreResult<()> {
    match (row.get(0), row.get(1), row.get(2)) {
        (_, _, true) => Ok(()),
        (false, _, false) => Err(EventError::OwnershipLost),
        (true, false, false) => Err(EventError::AlreadyConsumed),
        (true, true, false) => Err(EventError::SequenceConflict),
    }
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_allocvec(value).expect("append requests and outbox messages always serialize")
}

fn storage_error(error: impl std::error::Error + Send + Sync + 'static) -> EventError {
    JournalError::Storage(StorageError::from_error(error)).into()
}

/// Rebuilds an entity's stream from its rows, each of which holds one [`AppendRequest`].
fn decode_stream(rows: &[Row]) -> StoreResult<EventStream> {
    let mut stream = EventStream::default();
    for row in rows {
        let request = postcard::from_bytes::<AppendRequest>(row.get(0));
        let request = request.map_err(|error| {
            CodecError::new(format!(
                "the row of event {} is corrupt: {error}",
                stream.len()
            ))
        })?;
        if stream.is_empty() && request.snapshot.is_some() {
            // The rows before a snapshot have been deleted.
            stream.snapshot_seq = request.expected_seq;
        }
        let missing = EventError::MissingEvent(stream.len());
        stream.append(request).map_err(|_| missing)?;
    }
    Ok(stream)
}

/// The SQL statements that create the event store's tables. Keys are stored as `bytea`, because
/// PostgreSQL's `text` cannot hold every string.
const SCHEMA_SQL: &str = "
    CREATE TABLE IF NOT EXISTS greenroom_shard_epochs (
        entity_type bytea, shard bigint, epoch bigint NOT NULL, PRIMARY KEY (entity_type, shard)
    );
    CREATE TABLE IF NOT EXISTS greenroom_events (
        entity_type bytea, entity bytea, sequence_number bigint, record bytea NOT NULL,
        PRIMARY KEY (entity_type, entity, sequence_number)
    );
    CREATE TABLE IF NOT EXISTS greenroom_outbox (
        entity_type bytea, id bytea, message bytea NOT NULL,
        PRIMARY KEY (entity_type, id)
    );
    CREATE TABLE IF NOT EXISTS greenroom_owners (
        name text PRIMARY KEY, epoch bigint NOT NULL, sequence bigint NOT NULL
    )";

/// The SQL statement that increments a write counter, and returns its previous value.
const COUNT_WRITE: &str = "
    INSERT INTO greenroom_owners AS it VALUES ($1, 0, 1)
        ON CONFLICT (name) DO UPDATE SET sequence = it.sequence + 1 RETURNING sequence - 1";

/// The SQL query for a write counter. It returns null on a standby, which may only be behind.
const SELECT_COUNT: &str = "
    SELECT CASE WHEN NOT pg_is_in_recovery() THEN coalesce(max(sequence), 0) END
        FROM greenroom_owners WHERE name = $1";

/// The SQL statement that records the epoch of a shard's owner, unless a higher epoch is already
/// recorded.
const CLAIM_SHARD: &str = "
    INSERT INTO greenroom_shard_epochs AS it VALUES ($1, $2, $3)
        ON CONFLICT (entity_type, shard) DO UPDATE SET epoch = excluded.epoch
        WHERE it.epoch <= excluded.epoch";

const LOAD_EVENTS: &str = "
    SELECT record FROM greenroom_events
        WHERE entity_type = $1 AND entity = $2 ORDER BY sequence_number";

const SELECT_PENDING_MESSAGES: &str = "
    SELECT message FROM greenroom_outbox WHERE entity_type = $1 AND id > $2 ORDER BY id LIMIT $3";

/// The SQL statement that locks the epoch rows of the given shards. It runs before
/// [`APPEND_EVENTS`], so that the MVCC snapshot of that statement includes the appends of another
/// process with the same epoch. For entities that are not sharded, all processes use the same
/// epoch.
const LOCK_SHARDS: &str = "
    SELECT FROM greenroom_shard_epochs
        WHERE entity_type = $1 AND shard = ANY ($2) ORDER BY shard FOR UPDATE";

/// The SQL statement that appends a batch of [`AppendRequest`]s.
///
/// A request is accepted if its epoch is the shard's current one, `expected_seq` equals the stored
/// event count, and the message that it `consumes` is still in the outbox. An accepted request is
/// stored under its new event count, `sequence_number`. It deletes the consumed message, inserts
/// its outgoing messages and, if it `has_snapshot`, deletes the entity's earlier rows. A new owner
/// that claims one of the shards waits until the transaction ends.
///
/// Returns one row per request: whether its epoch is current, whether its message (if any) was
/// still pending, and whether it was accepted.
///
/// `IS TRUE` makes the planner use a hash lookup. As a join, a batch of 1,000 requests would take
/// 1,000 × 1,000 comparisons.
const APPEND_EVENTS: &str = "
    WITH requests AS (
        SELECT * FROM unnest(
            $2::bytea[], $3::bigint[], $4::bigint[], $5::bigint[], $6::bigint[], $7::boolean[],
            $8::bytea[], $9::bytea[]
        ) WITH ORDINALITY AS it(
            entity, shard, epoch, expected_seq, sequence_number, has_snapshot, consumes, entry,
            ordinal
        )
    ), owners AS (
        SELECT shard, epoch FROM greenroom_shard_epochs
            WHERE entity_type = $1 AND shard = ANY ($3) ORDER BY shard FOR SHARE
    ), consumable AS (
        SELECT * FROM requests WHERE consumes IS NULL OR EXISTS (
            SELECT FROM greenroom_outbox it WHERE it.entity_type = $1 AND it.id = consumes
        )
    ), accepted AS (
        SELECT * FROM consumable
        WHERE ((shard, epoch) IN (SELECT * FROM owners)) IS TRUE AND expected_seq = (
            SELECT coalesce(max(it.sequence_number), 0) FROM greenroom_events it
                WHERE it.entity_type = $1 AND it.entity = consumable.entity
        )
    ), added AS (
        INSERT INTO greenroom_events SELECT $1, entity, sequence_number, entry FROM accepted
    ), replaced AS (
        DELETE FROM greenroom_events it USING accepted
            WHERE has_snapshot AND it.entity_type = $1 AND it.entity = accepted.entity
                AND it.sequence_number <= accepted.expected_seq
    ), consumed AS (
        DELETE FROM greenroom_outbox it USING accepted
            WHERE it.entity_type = $1 AND it.id = accepted.consumes
    ), sent AS (
        INSERT INTO greenroom_outbox SELECT it.entity_type, it.id, it.message
            FROM unnest($10::bytea[], $11::bytea[], $12::bytea[], $13::bytea[])
                AS it(entity, entity_type, id, message)
            WHERE (it.entity IN (SELECT entity FROM accepted)) IS TRUE
    )
    SELECT (shard, epoch) IN (SELECT * FROM owners), ordinal IN (SELECT ordinal FROM consumable),
        ordinal IN (SELECT ordinal FROM accepted) FROM requests ORDER BY ordinal";
