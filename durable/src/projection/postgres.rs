//! The rounds of a projection that stores its offsets in the user's PostgreSQL transaction.
//!
//! # Design
//!
//! A round reads its items, locks the offsets of its shards, and handles the items if they follow
//! those offsets. So even two nodes that both believe that they own a shard handle each item once.
//! It never reads the entities during a transaction: behind a pooler, both need a connection from
//! the same pool, and enough rounds would wait for each other forever.
//!
//! With an offset, it stores a checksum of the last item. If the entities are restored from a
//! backup, their feed continues with other items, and the offset would otherwise skip them. For
//! states, it also stores their [revisions](super::revisions).

use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::Arc;

use futures::future::join_all;
use greenroom::Failure;
use greenroom_protocols::internal::pipelined;
use greenroom_protocols::postgres::{Postgres, PostgresError, PostgresPool, PostgresTransaction};
use tokio::sync::OnceCell;
use tokio::time::timeout;
use tokio_postgres::Client;
use tokio_postgres::types::{ToSql, Type};

use super::definition::{Definition, Handler};
use super::feed_reader::read_feed;
use super::projector::Projector;
use super::revisions::Revisions;
use crate::cursor::rounds::Part;
use crate::shard::feed::{Content, FeedKind};
use crate::store::provenance::{Origin, feed_id};
use crate::wire::Refusal;

const LOCK_TIMEOUT: &str = "10s";

/// Takes the place of the checksum if the last item was a scanned state, and so not in the feed.
const SCAN_CHECKSUM: u64 = 1;

const SCHEMA_SQL: &str = "
    CREATE TABLE IF NOT EXISTS greenroom_projection_offsets (
        entity_type text, projection text, shard bigint, generation bigint NOT NULL,
        handled bigint NOT NULL, checksum bigint NOT NULL,
        PRIMARY KEY (entity_type, projection, shard)
    )";

/// Locks the rows in the order of their shards, and creates the missing ones.
const LOCK_OFFSETS: &str = "
    INSERT INTO greenroom_projection_offsets AS it
        SELECT $1, $2, shard, 0, 0, 0 FROM unnest($3) AS shard ORDER BY shard
    ON CONFLICT (entity_type, projection, shard) DO UPDATE SET handled = it.handled WHERE false";

const SELECT_OFFSETS: &str = "
    SELECT shard, generation, handled, checksum FROM greenroom_projection_offsets
        WHERE entity_type = $1 AND projection = $2 AND shard = ANY ($3)";

const UPDATE_OFFSETS: &str = "
    INSERT INTO greenroom_projection_offsets SELECT $1, $2, * FROM unnest($3, $4, $5, $6)
    ON CONFLICT (entity_type, projection, shard) DO UPDATE SET
        generation = excluded.generation, handled = excluded.handled, checksum = excluded.checksum";

/// The transaction in which the handler of an [exactly-once](super::Projection::exactly_once)
/// projection runs. It dereferences to a client of `tokio-postgres`.
///
/// The handler must not end the transaction, or keep it after it has returned.
#[derive(Debug, Clone)]
pub struct ProjectionTransaction(Arc<PostgresTransaction>);

impl Deref for ProjectionTransaction {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.0
    }
}

pub(super) struct Database {
    postgres: Postgres,
    pool: OnceCell<PostgresPool>,
    handler: Box<Handler<ProjectionTransaction>>,
}

/// The names that identify the rows of a projection in `greenroom_projection_offsets`.
#[derive(Clone, Copy)]
struct Names<'a> {
    entity_type: &'a str,
    projection: &'a str,
}

impl<'a> Names<'a> {
    /// Returns the table of revisions, which only a projection of states has.
    fn revisions(self, definition: &Definition) -> Option<Revisions<'a>> {
        (definition.kind == FeedKind::States).then_some(Revisions {
            entity_type: self.entity_type,
            projection: self.projection,
        })
    }
}

/// A row of `greenroom_projection_offsets`.
#[derive(Clone, Copy, Default)]
struct Checkpoint {
    /// The [`feed_id`].
    shard: u64,
    generation: u64,
    offset: u64,
    checksum: u64,
}

impl Checkpoint {
    fn of(part: &Part, checkpoints: &[Self]) -> Self {
        let shard = part.feed_id();
        let checkpoint = checkpoints.iter().find(|stored| stored.shard == shard);
        checkpoint.copied().unwrap_or_default()
    }

    /// Returns the row after the handled items of `part`, if it has any.
    fn after(part: &Part) -> Option<Self> {
        let last = part.items[..part.handled].last()?;
        Some(Self {
            shard: part.feed_id(),
            generation: part.generation,
            offset: part.offset_after(part.handled),
            checksum: match part.scanned {
                Some(_) => SCAN_CHECKSUM,
                None => last.checksum(),
            },
        })
    }

    /// Returns the offset in the generation of `part`, which a rebuild may have begun since.
    const fn offset_in(self, part: &Part) -> u64 {
        if self.generation < part.generation {
            0
        } else {
            self.offset
        }
    }

    /// Returns whether the database has any item of the generation of `part`.
    const fn has_items_of(self, part: &Part) -> bool {
        self.generation == part.generation && self.checksum != 0
    }

    fn is_start_of(self, part: &Part, definition: &Definition) -> bool {
        let offset = match part.or_imported(self.offset_in(part)) {
            0 if definition.starts_at_oldest => part.feed.start,
            offset => offset,
        };
        self.generation <= part.generation && offset == part.offset
    }
}

impl Part {
    const fn feed_id(&self) -> u64 {
        feed_id(self.layout, self.ownership.shard)
    }

    /// Returns `offset`, or the one that an import has recorded if the database has none yet.
    fn or_imported(&self, offset: u64) -> u64 {
        match &self.imported {
            Some(imported) if offset == 0 => imported.offset,
            _ => offset,
        }
    }

    /// Skips the items that the database has from the feeds before an import.
    fn skip_handled(&mut self, checkpoints: &[Checkpoint]) {
        let is_handled = |origin: &Origin| {
            let checkpoint = checkpoints
                .iter()
                .find(|stored| stored.shard == origin.feed_id);
            checkpoint.is_some_and(|stored| {
                stored.generation == self.generation && origin.offset < stored.offset
            })
        };

        for item in &mut self.items {
            if let Some(provenance) = &item.provenance
                && provenance.origins.iter().any(is_handled)
            {
                item.content = Content::Absent;
            }
        }
    }
}

impl Database {
    pub(super) fn new(postgres: &Postgres, handler: Box<Handler<ProjectionTransaction>>) -> Self {
        let postgres = postgres.clone();
        let pool = OnceCell::new();
        Self {
            postgres,
            pool,
            handler,
        }
    }

    pub(super) async fn run_round(&self, projector: &Projector, parts: &mut [Part]) {
        let result = self.try_round(projector, parts).await;
        if !matches!(result, Ok(true)) {
            for part in parts.iter_mut() {
                part.handled = 0;
            }
        }

        if let Err(error) = result {
            for part in parts {
                // The outcome of the commit may be unknown.
                part.is_verified = false;
                part.error.get_or_insert_with(|| Refusal::failed(&error));
            }
        }
    }

    /// Returns whether the transaction has been committed.
    async fn try_round(&self, projector: &Projector, parts: &mut [Part]) -> Result<bool, Failure> {
        let definition = &*projector.definition;
        let names = Names {
            entity_type: projector.engine.name(),
            projection: &definition.name,
        };
        let revisions = names.revisions(definition);
        let partitions = projector.engine.node.partitions.count();

        let mut stored = Vec::new();
        if parts.iter().any(|part| !part.is_verified) {
            let begin = self.begin(definition, partitions, names, parts);
            let (transaction, checkpoints) = within(definition, begin).await?;
            stored = checkpoints;
            if let Some(revisions) = revisions {
                within(definition, revisions.delete_orphans(&transaction)).await?;
            }
            // Committing the locks waits until the offsets are replicated.
            within(definition, transaction.finish("COMMIT")).await?;
        }

        let load = async |part: &mut Part| {
            let resumed = if part.is_verified {
                Ok(())
            } else {
                resume(projector, part, Checkpoint::of(part, &stored)).await
            };
            part.error = match resumed {
                Ok(()) => projector.load_part(part).await.err(),
                Err(refusal) => Some(refusal),
            };
        };
        join_all(parts.iter_mut().map(load).collect::<Vec<_>>()).await;
        if parts.iter().all(|part| part.items.is_empty()) {
            return Ok(true);
        }

        let begin = self.begin(definition, partitions, names, parts);
        let (transaction, locked) = within(definition, begin).await?;
        for part in parts.iter_mut() {
            // The next round starts from the offset in the database.
            if !Checkpoint::of(part, &locked).is_start_of(part, definition) {
                part.is_verified = false;
                part.items = Vec::new();
            }
            part.skip_handled(&locked);
        }
        if let Some(revisions) = revisions {
            within(definition, revisions.skip_handled(&transaction, parts)).await?;
        }

        let transaction = ProjectionTransaction(Arc::new(transaction));
        let mut reached = Vec::new();
        let mut has_failed = false;
        for part in parts.iter_mut().filter(|part| part.error.is_none()) {
            projector
                .handle_part(&*self.handler, &transaction, part)
                .await;
            has_failed = matches!(part.error, Some(Refusal::Failed(_)));
            if has_failed {
                break;
            }

            reached.extend(Checkpoint::after(part));
        }

        let transaction = Arc::into_inner(transaction.0);
        if has_failed {
            // Dropping it closes the connection, on which a cancelled statement may still run.
            return Ok(false);
        }

        let kept = || Failure::message("the handler has kept its transaction after it returned");
        let transaction = transaction.ok_or_else(kept)?;
        if let Some(revisions) = revisions {
            within(definition, revisions.update(&transaction, parts)).await?;
        }
        within(definition, commit(transaction, names, &reached)).await?;
        Ok(true)
    }

    async fn begin(
        &self,
        definition: &Definition,
        partitions: usize,
        names: Names<'_>,
        parts: &[Part],
    ) -> Result<(PostgresTransaction, Vec<Checkpoint>), PostgresError> {
        let open = || async {
            let size = definition.concurrency.saturating_mul(partitions);
            let mut pool = PostgresPool::open(&self.postgres, size, LOCK_TIMEOUT).await?;

            // The limit releases the locks of a frozen node, but a handler may wait as long.
            let idle = (definition.attempt_timeout.as_millis() + 1_000).min(i32::MAX as u128);
            pool.on_begin(&format!(
                "SET LOCAL idle_in_transaction_session_timeout = {idle}"
            ));
            // The offsets must be read as they are once their locks are held.
            pool.on_begin("SET TRANSACTION ISOLATION LEVEL READ COMMITTED");

            pool.create_table("greenroom_projection_offsets", SCHEMA_SQL)
                .await?;
            if definition.kind == FeedKind::States {
                Revisions::create_table(&pool).await?;
            }
            Ok::<_, PostgresError>(pool)
        };
        let transaction = self.pool.get_or_try_init(open).await?.begin().await?;

        let shards: Vec<i64> = parts
            .iter()
            .map(|part| part.feed_id().cast_signed())
            .collect();
        let items = parts.iter().flat_map(|part| &part.items);
        let origins = items
            .flat_map(|item| &item.provenance)
            .flat_map(|provenance| &provenance.origins);
        let origins: BTreeSet<_> = origins.map(|origin| origin.feed_id.cast_signed()).collect();
        let feeds: Vec<_> = shards.iter().copied().chain(origins).collect();

        let parameters: [(&(dyn ToSql + Sync), Type); 3] = [
            (&names.entity_type, Type::TEXT),
            (&names.projection, Type::TEXT),
            (&shards, Type::INT8_ARRAY),
        ];
        let mut selection = parameters.clone();
        selection[2].0 = &feeds;

        let lock = transaction.query_typed(LOCK_OFFSETS, &parameters);
        let (_, rows) =
            pipelined(lock, transaction.query_typed(SELECT_OFFSETS, &selection)).await?;

        let mut checkpoints = Vec::new();
        for row in rows {
            let column = |index: usize| row.try_get(index).map(i64::cast_unsigned);
            checkpoints.push(Checkpoint {
                shard: column(0)?,
                generation: column(1)?,
                offset: column(2)?,
                checksum: column(3)?,
            });
        }
        Ok((transaction, checkpoints))
    }
}

/// Sets the offset of `part` to the one in the database, provided that it belongs to this feed.
async fn resume(
    projector: &Projector,
    part: &mut Part,
    checkpoint: Checkpoint,
) -> Result<(), Refusal> {
    let shard = &projector.shard_of(part);
    shard.check_lease()?;

    if projector.definition.kind == FeedKind::States {
        if !checkpoint.has_items_of(part) {
            // The database may have been restored to a time before the scan.
            part.scanned = Some(Arc::default());
        } else if checkpoint.offset < part.feed.start {
            return Err(projector.missed_items(part));
        }
    }

    let offset = checkpoint.offset_in(part);
    let mut is_valid = checkpoint.generation <= part.generation && offset <= part.feed.end;
    if is_valid && offset > part.feed.start && checkpoint.checksum != SCAN_CHECKSUM {
        let last = read_feed(shard, offset - 1..offset).await?;
        is_valid = last
            .iter()
            .all(|item| item.checksum() == checkpoint.checksum);
    }

    part.is_verified = is_valid;
    if !is_valid {
        return Err(Refusal::failed(
            "the offset in `greenroom_projection_offsets` is not from this feed, for example \
             because the entities were restored from a backup; clear the read model, and rebuild \
             the projection",
        ));
    }

    part.offset = part.or_imported(offset);
    Ok(())
}

async fn commit(
    transaction: PostgresTransaction,
    names: Names<'_>,
    reached: &[Checkpoint],
) -> Result<(), PostgresError> {
    let column = |get: fn(&Checkpoint) -> u64| -> Vec<i64> {
        reached
            .iter()
            .map(|checkpoint| get(checkpoint).cast_signed())
            .collect()
    };
    let shards = column(|checkpoint| checkpoint.shard);
    let generations = column(|checkpoint| checkpoint.generation);
    let offsets = column(|checkpoint| checkpoint.offset);
    let checksums = column(|checkpoint| checkpoint.checksum);
    let parameters: [(&(dyn ToSql + Sync), Type); 6] = [
        (&names.entity_type, Type::TEXT),
        (&names.projection, Type::TEXT),
        (&shards, Type::INT8_ARRAY),
        (&generations, Type::INT8_ARRAY),
        (&offsets, Type::INT8_ARRAY),
        (&checksums, Type::INT8_ARRAY),
    ];

    // This also fails if the handler has ignored an error, after which COMMIT would roll back
    // without one.
    transaction.query_typed(UPDATE_OFFSETS, &parameters).await?;
    transaction.finish("COMMIT").await
}

/// Fails if `call` takes longer than a handler may. Dropping it closes its connection.
async fn within<T>(
    definition: &Definition,
    call: impl Future<Output = Result<T, PostgresError>>,
) -> Result<T, PostgresError> {
    let limit = definition.attempt_timeout;
    let late = |_| PostgresError::Unavailable(format!("no response within {limit:?}"));
    timeout(limit, call).await.map_err(late)?
}
