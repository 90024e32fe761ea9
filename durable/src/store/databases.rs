//! [`Databases`]: the databases among which a cluster divides its shards.
//!
//! # Design
//!
//! A first start has three steps, each of which any number of nodes can repeat. It creates the
//! record of the first database, which decides the ID of the store, and then those of the others.
//! It activates the first database together with the IDs of all, which only one list can do. Then
//! it activates the others. So one active database proves that none of the list should be empty,
//! and two lists never activate two databases for the same shard.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::{BoxFuture, join_all, try_join};
use futures::stream::FuturesUnordered;
use greenroom_protocols::internal::placement::{self, ACTIVE, CREATED, Placement, Record};
use greenroom_protocols::internal::{Coordination, retry};
use greenroom_protocols::journal::PostgresStorage;
use greenroom_protocols::postgres::{Postgres, PostgresError, PostgresPool, ShardRange};
use greenroom_protocols::replicated_log::external::{
    ClusterState, ClusterTables, PostgresLogStore,
};
use greenroom_resilience::logging;
use tokio::time::timeout;
use tokio_postgres::types::Type;

use super::postgres::PostgresEntityStore;
use crate::migration::postgres::Migrator;

/// Without `pg_monitor`, a role sees that a standby is connected, but not which one it is.
const SELECT_WRITABILITY: &str = "
    SELECT current_setting('transaction_read_only') = 'on' AS is_read_only,
        current_setting('synchronous_standby_names') <> ''
            AND current_setting('synchronous_commit') <> 'local'
            AND NOT EXISTS (SELECT FROM pg_stat_replication) AS lacks_standby";

/// How long a start waits for a database that does not respond, or for the locks of other nodes.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// One or more databases, each of which holds a fixed range of shards. Cheap to clone. The guide
/// `docs/cluster/postgres.md#several-databases` describes them.
#[derive(Debug, Clone)]
pub struct Databases {
    id: String,
    list: Arc<[Database]>,
}

/// One of several [`Databases`].
#[derive(Debug)]
pub struct Database {
    /// Its pools connect on first use, once the database is verified.
    pub(crate) postgres: Postgres,
    placement: Arc<Placement>,
    entry: Entry,
}

#[derive(Debug)]
struct Entry {
    shards: ShardRange,
    catalog: Catalog,
}

/// The record of a database, or why it cannot be read.
type Found = Result<Option<Record>, PostgresError>;

impl Databases {
    /// Returns the SQL that creates all objects of a cluster in the search path.
    #[doc(hidden)]
    #[must_use]
    pub fn schema_sql() -> String {
        let parts = [
            PostgresEntityStore::SCHEMA_SQL,
            PostgresStorage::SCHEMA_SQL,
            PostgresLogStore::SCHEMA_SQL,
            greenroom_protocols::internal::OWNERS_SCHEMA_SQL,
            ClusterTables::SCHEMA_SQL,
            placement::SCHEMA_SQL,
        ];
        parts.join(";")
    }

    /// Checks that each database in `list` belongs to the same store and holds the given shards. If
    /// all are empty, it records that. Pass the [`id`](Self::id) of an earlier start as
    /// `expected_id` if it is known, so that a list of empty databases is refused too.
    ///
    /// The first start needs all databases, and a later one needs one of them. The others are
    /// checked before their first use. Those of an earlier release are migrated, after which its
    /// nodes can no longer use them.
    ///
    /// # Errors
    ///
    /// Returns [`PostgresError::Config`] if the ranges are [invalid](ShardRange::check_list), and
    /// [`PostgresError::Database`] for a database that does not match or is needed but unavailable.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the next call completes the first start.
    pub async fn open(
        list: &[(Postgres, ShardRange)],
        shard_count: u32,
        expected_id: Option<&str>,
    ) -> Result<Self, PostgresError> {
        Self::open_boxed(list, shard_count, expected_id).await
    }

    fn open_boxed<'a>(
        list: &'a [(Postgres, ShardRange)],
        shard_count: u32,
        expected_id: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Self, PostgresError>> {
        Box::pin(async move {
            ShardRange::check_list(list.iter().map(|(_, shards)| *shards), shard_count)
                .map_err(|error| PostgresError::config(error.reason()))?;

            let entries = list.iter().map(|(postgres, shards)| Entry {
                shards: *shards,
                catalog: Catalog::new(postgres),
            });
            let entries: Vec<_> = entries.collect();

            let mut found = survey(&entries).await;
            let is_established =
                expected_id.is_some() || records(&found).any(|record| record.state == ACTIVE);
            if is_established && found.iter().any(|found| matches!(found, Ok(None))) {
                // Another node may have completed the first start between two of the reads.
                found = survey(&entries).await;
            }

            let id = expected_id.or_else(|| most_common_id(&found));
            let mut id = id.unwrap_or_default().to_owned();
            let is_complete =
                is_established && records(&found).all(|record| record.state != CREATED);
            let may_be_down = is_complete && found.iter().any(Result::is_ok);

            let mut verified = Vec::new();
            for (entry, found) in entries.iter().zip(found) {
                let placement = Placement::new(&id, entry.shards, shard_count);
                let result = match found {
                    Ok(record) if is_complete => placement.verify(record.as_ref()),
                    Ok(Some(record)) => placement.compare(&record),
                    Ok(None) if is_established => Err(placement::empty()),
                    Ok(None) => Ok(()),
                    Err(error) if may_be_down && error.is_transient() => {
                        let shards = entry.shards;
                        logging::warn!(%shards, %error, "starting without a PostgreSQL database");
                        Ok(())
                    }
                    Err(error) => Err(error),
                };
                result.map_err(|error| entry.blame(error))?;
                verified.push(placement);
            }

            if !is_complete {
                id = establish(&entries, shard_count).await?;
                let place =
                    |entry: &Entry| Placement::new(&id, entry.shards, shard_count).verified();
                verified = entries.iter().map(place).collect();
            }

            // The database of shard 0 has the members and leaders, if any has.
            if verified[0].is_verified() {
                let checked = within(entries[0].catalog.check_coordination()).await;
                checked.map_err(|error| entries[0].blame(error))?;
            }

            migrate(&entries, &verified).await?;

            let list = entries.into_iter().zip(verified).map(Database::new);
            let list = list.collect();
            Ok(Self { id, list })
        })
    }

    /// Returns whether the databases in `list` need a migration. Fails if one does, but cannot get
    /// it now. It changes nothing, and leaves any other error to [`open`](Self::open).
    #[doc(hidden)]
    pub fn are_outdated(
        list: &[(Postgres, ShardRange)],
    ) -> BoxFuture<'_, Result<bool, PostgresError>> {
        Box::pin(async move {
            let check = |(postgres, shards): &(Postgres, ShardRange)| {
                let migrator = Migrator::new(postgres);
                let shards = *shards;
                async move {
                    within(migrator.is_outdated())
                        .await
                        .map_err(|error| blame(shards, error))
                }
            };

            // One answer decides, so that an ordinary start waits for no database that is down.
            let mut checks: FuturesUnordered<_> = list.iter().map(check).collect();
            let mut failures = Vec::new();
            let mut is_outdated = false;
            while let Some(result) = checks.next().await {
                match result {
                    Ok(false) if !is_outdated => return Ok(false),
                    Ok(_) => is_outdated = true,
                    Err(error) => {
                        is_outdated |= is_mismatch(&error);
                        failures.push(error);
                    }
                }
            }

            match failures.pop() {
                Some(error) if is_outdated => Err(error),
                _ => Ok(is_outdated),
            }
        })
    }

    /// Returns whether a node has just used `postgres`.
    #[doc(hidden)]
    pub fn is_in_use(postgres: &Postgres) -> BoxFuture<'_, Result<bool, PostgresError>> {
        Box::pin(async move { within(Migrator::new(postgres).has_running_nodes()).await })
    }

    /// Returns the random ID that the first start has recorded in all databases.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the databases, in the order of their shards.
    #[must_use]
    pub fn list(&self) -> &[Database] {
        &self.list
    }

    /// Returns the settings for the journals and logs that have no shard, which are kept and moved
    /// with shard 0. They open without connecting. With several databases, a journal waits for an
    /// outage without limit, because a fatal error would also stop the other shards.
    #[must_use]
    pub fn unsharded(&self) -> Postgres {
        let mut postgres = self.list[0].postgres.clone();
        if self.list.len() > 1 {
            postgres.reconnect_without_limit();
        }
        postgres
    }

    /// Returns the position in the list of the database that holds `shard`.
    pub(crate) fn position(&self, shard: u32) -> usize {
        let ends_before = |database: &Database| database.entry.shards.end() <= shard;
        self.list
            .partition_point(ends_before)
            .min(self.list.len() - 1)
    }

    /// Returns whether the owner of a shard has ever used one of the databases.
    #[doc(hidden)]
    pub async fn has_shard_epochs(&self) -> Result<bool, PostgresError> {
        self.has_shard_epochs_boxed().await
    }

    fn has_shard_epochs_boxed(&self) -> BoxFuture<'_, Result<bool, PostgresError>> {
        Box::pin(async move {
            for Database { entry, .. } in self.list() {
                let is_used = within(entry.catalog.has_shard_epochs()).await;
                if is_used.map_err(|error| entry.blame(error))? {
                    return Ok(true);
                }
            }
            Ok(false)
        })
    }
}

impl Database {
    fn new((entry, placement): (Entry, Placement)) -> Self {
        let placement = Arc::new(placement);
        let mut postgres = entry.catalog.postgres.clone();
        postgres.set_placement(Some(Arc::clone(&placement)));
        Self {
            postgres,
            placement,
            entry,
        }
    }

    /// Returns the shards that the list gives for the database.
    #[must_use]
    pub const fn shards(&self) -> ShardRange {
        self.entry.shards
    }

    /// Checks that the database responds, and is the expected one. It has no time limit.
    ///
    /// # Errors
    ///
    /// Fails if the database is unavailable, is read-only, lacks its synchronous standby or
    /// [does not match](PostgresError::Mismatch), or if all its shards have
    /// [moved](PostgresError::Moved).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe. An attempt to connect continues, so that the next check can use its result.
    pub async fn check(&self) -> Result<(), PostgresError> {
        self.check_boxed().await
    }

    fn check_boxed(&self) -> BoxFuture<'_, Result<(), PostgresError>> {
        Box::pin(async move {
            let transaction = self.entry.catalog.pool.begin().await?;
            let record = if self.placement.is_verified() {
                Some(Record::read(&transaction).await?)
            } else {
                Record::find(&transaction).await?
            };

            // Sent together, to save a round trip.
            let (status, _) = try_join(
                transaction.query_typed_one(SELECT_WRITABILITY, &[]),
                transaction.batch_execute("ROLLBACK"),
            )
            .await?;

            // This closes the connection, which can stay read-only after the database is writable.
            if status.try_get("is_read_only")? {
                let reason = "the database is read-only; connect to the primary, or turn \
                          `default_transaction_read_only` off";
                return Err(PostgresError::Unavailable(reason.to_owned()));
            }
            transaction.release()?;

            self.placement.verify(record.as_ref())?;
            if status.try_get("lacks_standby")? {
                let reason = "commits wait for a synchronous standby, and none is connected; start \
                          one, or change `synchronous_standby_names`";
                return Err(PostgresError::Unavailable(reason.to_owned()));
            }

            match record.filter(|record| record.unfenced.is_empty()) {
                Some(record) => Err(PostgresError::Moved(record.unfenced.end)),
                None => Ok(()),
            }
        })
    }

    /// Returns whether a commit of this role waits for a synchronous standby.
    #[doc(hidden)]
    pub async fn waits_for_standby(&self) -> Result<bool, PostgresError> {
        let query = "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep')";
        let transaction = self.entry.catalog.pool.begin().await?;
        let row = transaction.query_typed_one(query, &[]).await?;
        transaction.finish("ROLLBACK").await?;
        Ok(row.try_get(0)?)
    }
}

impl Entry {
    fn blame(&self, error: PostgresError) -> PostgresError {
        blame(self.shards, error)
    }
}

fn blame(shards: ShardRange, error: PostgresError) -> PostgresError {
    error.in_database(format!("the database for shards {shards}"))
}

fn is_mismatch(error: &PostgresError) -> bool {
    match error {
        PostgresError::Database { source, .. } => is_mismatch(source),
        error => matches!(error, PostgresError::Mismatch(_)),
    }
}

/// Migrates the available databases that have an earlier format. The next start of a node continues
/// with those that a crash or an outage has left.
async fn migrate(entries: &[Entry], placements: &[Placement]) -> Result<(), PostgresError> {
    for (entry, placement) in entries.iter().zip(placements) {
        if !placement.is_verified() {
            continue;
        }

        let migrator = Migrator::new(&entry.catalog.postgres);
        let migrate = async {
            if within(migrator.is_outdated()).await? {
                migrator.run(PostgresEntityStore::SCHEMA_SQL).await?;
            }
            Ok(())
        };
        migrate.await.map_err(|error| entry.blame(error))?;
    }

    Ok(())
}

async fn within<T>(
    call: impl Future<Output = Result<T, PostgresError>>,
) -> Result<T, PostgresError> {
    let late = |_| PostgresError::Unavailable(format!("no response within {START_TIMEOUT:?}"));
    timeout(START_TIMEOUT, call).await.map_err(late)?
}

async fn survey(entries: &[Entry]) -> Vec<Found> {
    let reads: Vec<_> = entries
        .iter()
        .map(|entry| within(entry.catalog.find()))
        .collect();
    join_all(reads).await
}

fn records(found: &[Found]) -> impl DoubleEndedIterator<Item = &Record> {
    found.iter().flatten().flatten()
}

/// Returns the ID that most databases have, so that an error names the one that differs.
fn most_common_id(found: &[Found]) -> Option<&str> {
    let count = |id: &&str| {
        records(found)
            .filter(|record| record.store_id == *id)
            .count()
    };
    let ids = records(found).map(|record| record.store_id.as_str());
    ids.rev().max_by_key(count)
}

/// Completes the first start, and returns the ID of the store.
async fn establish(entries: &[Entry], shard_count: u32) -> Result<String, PostgresError> {
    let mut id = check_distinct(entries).await?;

    let mut database_ids = Vec::new();
    for entry in entries {
        let create = || {
            entry
                .catalog
                .create(&id, entry.shards, shard_count, CREATED)
        };
        let record = retry(START_TIMEOUT, create)
            .await
            .map_err(|error| entry.blame(error))?;

        // The record of the first database decides the ID of the store.
        if database_ids.is_empty() {
            id.clone_from(&record.store_id);
        }
        let compared = Placement::new(&id, entry.shards, shard_count).compare(&record);
        compared.map_err(|error| entry.blame(error))?;
        database_ids.push(record.database_id);
    }

    let list = database_ids.join(" ");
    for entry in entries {
        let activated = retry(START_TIMEOUT, || entry.catalog.activate(&list)).await;
        activated.map_err(|error| entry.blame(error))?;
    }
    Ok(id)
}

/// Fails if two entries lead to the same database, without writing to it. Returns a random ID.
async fn check_distinct(entries: &[Entry]) -> Result<String, PostgresError> {
    // Advisory locks belong to a database, so only a second transaction in the same one conflicts.
    const LOCK: &str = "
        SELECT id, pg_try_advisory_xact_lock(hashtextextended(id, 0))
        FROM (SELECT coalesce($1, gen_random_uuid()::text) AS id OFFSET 0) it";

    let mut id = None::<String>;
    let mut transactions = Vec::new();
    for entry in entries {
        let lock = async {
            let transaction = entry.catalog.pool.begin().await?;
            let row = transaction
                .query_typed_one(LOCK, &[(&id, Type::TEXT)])
                .await?;
            let has_lock: bool = row.try_get(1)?;
            if !has_lock {
                let reason = "an earlier entry has the same database; list each one once";
                return Err(PostgresError::Mismatch(reason.to_owned()));
            }

            // The transaction holds its lock until all entries are checked.
            transactions.push(transaction);
            Ok(row.try_get(0)?)
        };
        id = within(lock).await.map_err(|error| entry.blame(error))?;
    }
    Ok(id.unwrap_or_default())
}

/// Connections to a database that is not verified, for reading and changing its [`Record`].
#[derive(Debug)]
pub(super) struct Catalog {
    postgres: Postgres,
    pub(super) pool: PostgresPool,
}

impl Catalog {
    pub(super) fn new(postgres: &Postgres) -> Self {
        let mut postgres = postgres.clone();
        postgres.set_placement(None);

        let mut pool = PostgresPool::new(&postgres, 2, "10s");
        pool.detach_attempts();
        // A statement must see what was committed while an earlier one waited for a lock.
        pool.on_begin("SET TRANSACTION ISOLATION LEVEL READ COMMITTED");
        Self { postgres, pool }
    }

    pub(super) async fn find(&self) -> Found {
        let transaction = self.pool.begin().await?;
        let record = Record::find(&transaction).await?;
        transaction.finish("ROLLBACK").await?;
        Ok(record)
    }

    async fn check_coordination(&self) -> Result<(), PostgresError> {
        let transaction = self.pool.begin().await?;
        ClusterState::expect(&transaction, self.postgres.coordination()).await?;
        transaction.finish("ROLLBACK").await
    }

    /// Creates all tables and the record, unless they exist. Returns the stored record.
    pub(super) async fn create(
        &self,
        store_id: &str,
        shards: ShardRange,
        shard_count: u32,
        state: &str,
    ) -> Result<Record, PostgresError> {
        let Range { start, end } = shards.shards();
        let tables = Databases::schema_sql();

        let pool = &self.pool;
        pool.create_schema(&self.postgres).await?;
        pool.create_table("greenroom_database", &tables).await?;

        let insert = format!(
            "INSERT INTO greenroom_database
                VALUES ($1, {shard_count}, {start}, {end}, {end}, '{state}') ON CONFLICT DO NOTHING"
        );
        let transaction = pool.begin().await?;
        let inserted = transaction
            .execute_typed(&insert, &[(&store_id, Type::TEXT)])
            .await?;

        // In the same transaction, so that only one kind of cluster can win a race for the schema.
        if inserted > 0 && self.postgres.coordination() == Coordination::InDatabase {
            let cluster_id = self.postgres.expected_cluster_id();
            let insert = format!("INSERT INTO greenroom_cluster VALUES ({cluster_id})");
            transaction.batch_execute(&insert).await?;

            // The tables may come from a migration that ran elsewhere, as in a template database.
            let adopt = ClusterTables::adopt_sql();
            transaction.batch_execute(&adopt).await?;
        }

        let record = Record::read(&transaction).await?;
        transaction.finish("COMMIT").await?;
        Ok(record)
    }

    /// Activates the database, unless a first start with another `list` has done so.
    async fn activate(&self, list: &str) -> Result<(), PostgresError> {
        let update = format!(
            "UPDATE greenroom_database SET state = '{ACTIVE}', first_list = $1
                WHERE state = '{CREATED}' OR first_list = $1"
        );
        let transaction = self.pool.begin().await?;
        let updated = transaction
            .execute_typed(&update, &[(&list, Type::TEXT)])
            .await?;
        if updated == 0 {
            let reason = "it was first started together with other databases; use the same list \
                          as the other nodes";
            return Err(PostgresError::Mismatch(reason.to_owned()));
        }
        transaction.finish("COMMIT").await
    }

    async fn has_shard_epochs(&self) -> Result<bool, PostgresError> {
        let transaction = self.pool.begin().await?;
        let query = "SELECT EXISTS (SELECT FROM greenroom_shards WHERE epoch <> 0)";
        let exists = transaction.query_typed_one(query, &[]).await?.try_get(0)?;
        transaction.finish("ROLLBACK").await?;
        Ok(exists)
    }
}
