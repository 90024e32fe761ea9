//! [`Clerk`]: writes events into a database, what has come together in one transaction.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::{repeat, zip};
use std::mem;
use std::time::Duration;

use futures::future::try_join_all;
use greenroom::codec::CodecError;
use greenroom::prelude::*;
use greenroom_protocols_core::{Epoch, FenceGuard, Fenced};
use serde::Serialize;
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::outbox::{OutboxMessage, OutboxMessageId};
use super::sql::{
    APPEND_EVENTS, CLAIM_SHARD, DETECT_OLD_FORMAT, LOAD_EVENTS, LOCK_SHARDS, SCHEMA_SQL,
    SELECT_PENDING_MESSAGES,
};
use super::store::{AppendRequest, EventError, EventStream, OUTBOX_PAGE_SIZE};
use crate::journal::{JournalError, StorageError};
use crate::postgres::{Pool, Postgres, PostgresError, Transaction, retry};

/// For another one that appends something in the same shard.
const LOCK_TIMEOUT: &str = "10s";

/// Shorter than the timeout of an ask, so that callers get the cause of an outage.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Writes events into a database, and reads them: what comes together is one round trip, and one
/// transaction.
pub(super) struct PostgresWriter {
    entity_type: String,
    pool: Pool,
    /// The epochs of shards that the database has confirmed.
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
        // The guard is the database.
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

    /// Letters that were not taken, from the first one after this.
    #[message]
    async fn pending_messages(
        &mut self,
        after: Option<OutboxMessageId>,
    ) -> StoreResult<Vec<OutboxMessage>> {
        let after = after.map_or(Vec::new(), |id| id.0.into_bytes());
        let entity_type = self.entity_type.clone().into_bytes();
        let client = self
            .pool
            .get()
            .await
            .map_err(|error| storage_error(&error))?;
        let rows = client
            .query_typed(
                SELECT_PENDING_MESSAGES,
                &[
                    (&entity_type, Type::BYTEA),
                    (&after, Type::BYTEA),
                    (&(OUTBOX_PAGE_SIZE as i64), Type::INT8),
                ],
            )
            .await;
        let rows = rows.map_err(|error| storage_error(&error))?;
        let decode =
            |row: &Row| postcard::from_bytes(row.get(0)).map_err(|error| storage_error(&error));
        rows.iter().map(decode).collect()
    }

    /// Does all that has come by now.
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
    pub(super) async fn open(
        entity_type: &str,
        postgres: &Postgres,
    ) -> Result<Self, PostgresError> {
        let mut pool = Pool::open(postgres, 1, LOCK_TIMEOUT).await?;
        pool.on_begin("SET TRANSACTION ISOLATION LEVEL READ COMMITTED");
        if !pool
            .get()
            .await?
            .query_typed(DETECT_OLD_FORMAT, &[])
            .await?
            .is_empty()
        {
            let message = "table greenroom_events has an older format; no row was changed: export \
                           the events with the release that wrote them, or use another schema";
            return Err(PostgresError::Config(message.to_owned()));
        }
        pool.create_table("greenroom_letters", SCHEMA_SQL).await?;
        Ok(Self {
            entity_type: entity_type.to_owned(),
            pool,
            claimed_epochs: BTreeMap::new(),
            loads: Vec::new(),
            appends: BTreeMap::new(),
            flush_pending: false,
        })
    }

    /// Behind what others have told by now, so that it is done together.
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
                // The transaction that raised them may not have committed.
                self.claimed_epochs.clear();
                let error = EventError::from(JournalError::Storage(error.into()));
                replies.for_each(|reply| reply.send(Err(error.clone())));
            }
        }
    }

    async fn begin(&self) -> Result<Transaction, PostgresError> {
        retry(RECONNECT_TIMEOUT, || self.pool.begin()).await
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
        transaction
            .execute_typed(
                LOCK_SHARDS,
                &[(&entity_type, Type::BYTEA), (&shards, Type::INT8_ARRAY)],
            )
            .await?;
        let rows = transaction
            .query_typed(
                APPEND_EVENTS,
                &[
                    (&entity_type, Type::BYTEA),
                    (&entities, Type::BYTEA_ARRAY),
                    (&shards, Type::INT8_ARRAY),
                    (
                        &column(|append| append.owner_epoch.number()),
                        Type::INT8_ARRAY,
                    ),
                    (
                        &column(|append| append.request.expected_seq),
                        Type::INT8_ARRAY,
                    ),
                    (
                        &column(|append| {
                            append.request.expected_seq + append.request.events.len() as u64
                        }),
                        Type::INT8_ARRAY,
                    ),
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
        let results = |row: &Row| match (row.get(0), row.get(1), row.get(2)) {
            (_, _, true) => Ok(()),
            (false, _, false) => Err(EventError::OwnershipLost),
            (true, false, false) => Err(EventError::AlreadyConsumed),
            (true, true, false) => Err(EventError::SequenceConflict),
        };
        Ok(rows.iter().map(results).collect())
    }

    async fn load_batch(
        &mut self,
        loads: &[PendingLoad],
    ) -> Result<Vec<StoreResult<EventStream>>, PostgresError> {
        let entity_type = self.entity_type.clone().into_bytes();
        let transaction = self.begin().await?;
        // Fences earlier holders. Sorted, because appends lock shards in this order.
        let owner_epochs = loads
            .iter()
            .map(|load| (*load.owner_epoch.scope(), load.owner_epoch.number()));
        for (shard, epoch) in owner_epochs.collect::<BTreeSet<_>>() {
            if self.claimed_epochs.get(&shard) == Some(&epoch) {
                continue;
            }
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
        // One round trip for all.
        let streams = try_join_all(streams).await?;
        transaction.finish("COMMIT").await?;
        Ok(streams)
    }
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_allocvec(value).expect("it has a form")
}

fn storage_error(error: &(dyn std::error::Error + 'static)) -> EventError {
    JournalError::Storage(StorageError::from_error(error)).into()
}

/// What is left of all entries of an entity.
fn decode_stream(rows: &[Row]) -> StoreResult<EventStream> {
    let mut stream = EventStream::default();
    for row in rows {
        let request = postcard::from_bytes::<AppendRequest>(row.get(0));
        let request = request.map_err(|error| {
            CodecError::new(format!(
                "the row of event {} is damaged: {error}",
                stream.len()
            ))
        })?;
        if stream.is_empty() && request.snapshot.is_some() {
            // Those before it are not there any more.
            stream.snapshot_seq = request.expected_seq;
        }
        let missing = EventError::MissingEvent(stream.len());
        stream.append(request).map_err(|_| missing)?;
    }
    Ok(stream)
}
