//! [`move_shards`]: moves a range of shards to a new database.
//!
//! # Design
//!
//! Each step is recorded in one of the two databases, so a move needs no state of its own. The
//! source is fenced before the copy and never unfenced. It gives the shards up to the one target
//! that it names, and only that target is activated.
//!
//! The fence adds nothing to a write, which checks its owner anyway. It invalidates the current
//! owners, and each claim and read checks the record of the database.

use std::time::Duration;

use futures::future::BoxFuture;
use greenroom_protocols::internal::placement::{ACTIVE, RECEIVING, Record};
use greenroom_protocols::internal::retry;
use greenroom_protocols::postgres::{Postgres, PostgresError, ShardRange};
use greenroom_protocols::replicated_log::external::{ClusterState, ClusterTables};
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::databases::Catalog;
use crate::migration::postgres::Migrator;

/// The most rows in one page.
const PAGE_LEN: usize = 1_000;

/// The size of the values after which a page ends.
const PAGE_SIZE: usize = 4 << 20;

/// For how long a step is repeated after a transient error.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

/// A step that [`move_shards`] has completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum MoveStep {
    /// The target has its tables. The shards are still in use.
    Prepared,
    /// The source no longer lets any node use the shards.
    Fenced,
    /// This many further rows are in the target, and have been read back and compared.
    Copied(usize),
    /// The source has recorded its new range.
    Released,
    /// Nodes can use the target.
    Activated,
    /// This many further rows have been deleted from the source.
    Deleted(usize),
}

/// Moves `shards` with their entities and sagas from `source` to the empty database `target`, and
/// calls `progress` after each step. `shards` must be all shards of `source`, or their upper part.
/// Give both the cluster's [schema](Postgres::schema).
///
/// The other shards keep serving. Those that move are unavailable until their nodes have restarted
/// with the new list. The guide `docs/cluster/postgres.md#moving-shards` describes the procedure.
///
/// It copies pages of up to 1,000 rows or about 4 MiB.
///
/// # Errors
///
/// Returns [`PostgresError::Database`] if a database is unavailable for a minute, `source` does not
/// end with `shards` or has another unfinished move, `target` is in use, or the copy differs.
///
/// # Cancel safety
///
/// If it is cancelled or fails, the shards may stay unavailable until it is called again with the
/// same arguments. That has no effect if the move is complete.
pub async fn move_shards(
    source: &Postgres,
    target: &Postgres,
    shards: ShardRange,
    mut progress: impl FnMut(MoveStep) + Send,
) -> Result<(), PostgresError> {
    move_shards_boxed(source, target, shards, &mut progress).await
}

type Progress<'a> = dyn FnMut(MoveStep) + Send + 'a;

fn move_shards_boxed<'a>(
    source: &'a Postgres,
    target: &'a Postgres,
    shards: ShardRange,
    progress: &'a mut Progress<'a>,
) -> BoxFuture<'a, Result<(), PostgresError>> {
    Box::pin(run_move(source, target, shards, progress))
}

async fn run_move(
    source: &Postgres,
    target: &Postgres,
    shards: ShardRange,
    progress: &mut Progress<'_>,
) -> Result<(), PostgresError> {
    let migrator = Migrator::new(source);
    let source = Side::new(source, "the source database");
    let target = Side::new(target, "the target database");

    // The target would get the newest tables, but the rows as they are.
    if source.run(|| migrator.is_outdated()).await? {
        return Err(source.refuse(
            "it has the format of an earlier release; upgrade the nodes first, or use the command \
             of that release",
        ));
    }

    let from = source.run(|| source.catalog.find()).await?;
    let from = from
        .filter(|record| record.state == ACTIVE)
        .ok_or_else(|| {
            source.refuse("no cluster uses it; correct the URL and the name of the cluster")
        })?;

    let found = target.run(|| target.catalog.find()).await?;
    let is_target = |record: &Record| from.moving_to.as_ref() == Some(&record.database_id);
    let is_released = from.shards.end <= shards.first();
    let to = match found {
        Some(to) if is_released && from.shards.end == shards.first() && is_target(&to) => to,
        Some(to) if is_released && to.state == ACTIVE && holds(&to, &from, shards) => return Ok(()),
        found => {
            let to = prepare(&source, &from, &target, found, shards).await?;
            progress(MoveStep::Prepared);

            source.run(|| fence(&source, shards, &to)).await?;
            progress(MoveStep::Fenced);

            copy(&source, &target, shards, progress).await?;

            let release = "end_shard = unfenced_end WHERE moving_to = $1";
            let has_released = source.update(release, &to).await?;
            if !has_released {
                return Err(source.refuse("another move has taken the shards over; let it finish"));
            }
            progress(MoveStep::Released);
            to
        }
    };

    let activate = format!("state = '{ACTIVE}' WHERE database_id = $1");
    let has_activated = target.update(&activate, &to).await?;
    if !has_activated {
        return Err(target.refuse("it has been replaced during the move; correct the URL"));
    }
    progress(MoveStep::Activated);

    // In reverse, so that an interrupted deletion can still list the rest.
    let list = source.run(|| list_rows(&source, shards)).await?;
    for rows in list.iter().rev() {
        let mut after = None;
        while let Some((count, last)) = source.run(|| delete(&source, rows, &after, &to)).await? {
            after = Some(last);
            progress(MoveStep::Deleted(count));
        }
    }

    let finish = "moving_to = NULL WHERE moving_to = $1";
    source.update(finish, &to).await.map(drop)
}

/// The source or the target.
struct Side {
    catalog: Catalog,
    name: &'static str,
}

impl Side {
    fn new(postgres: &Postgres, name: &'static str) -> Self {
        let mut catalog = Catalog::new(postgres);
        // Rows are compared as text, and the target has no statistics for the planner.
        catalog.pool.on_begin(
            "SET LOCAL bytea_output = hex; SET LOCAL enable_seqscan = off;
            SET LOCAL enable_bitmapscan = off; SET LOCAL jit = off",
        );
        Self { catalog, name }
    }

    /// Runs the idempotent `step`, and repeats it after a transient error.
    async fn run<T, F>(&self, step: impl Fn() -> F) -> Result<T, PostgresError>
    where
        F: Future<Output = Result<T, PostgresError>>,
    {
        let result = retry(RETRY_TIMEOUT, step).await;
        result.map_err(|error| error.in_database(self.name.to_owned()))
    }

    fn refuse(&self, reason: impl Into<String>) -> PostgresError {
        PostgresError::Mismatch(reason.into()).in_database(self.name.to_owned())
    }

    /// Changes the record, given the ID of `target` as `$1`. Returns whether it has matched.
    async fn update(&self, change: &str, target: &Record) -> Result<bool, PostgresError> {
        let sql = &format!("UPDATE greenroom_database SET {change}");
        self.run(|| async move {
            let transaction = self.catalog.pool.begin().await?;
            let id = &target.database_id;
            let count = transaction.execute_typed(sql, &[(id, Type::TEXT)]).await?;
            transaction.finish("COMMIT").await?;
            Ok(count > 0)
        })
        .await
    }
}

/// Returns whether `to` is a record for `shards` in the store of `from`.
fn holds(to: &Record, from: &Record, shards: ShardRange) -> bool {
    to.store_id == from.store_id && to.shards == shards.shards()
}

/// Fails unless a move of `shards` from the database with this record can start or continue.
fn check_source(from: &Record, shards: ShardRange) -> Result<(), PostgresError> {
    let is_continued = from.unfenced.end == shards.first() && from.shards.end == shards.end();
    let reason = if from.moving_to.is_some() && !is_continued {
        let first = from.unfenced.end;
        format!("the move that starts at shard {first} is not complete; repeat it with its target")
    } else if !from.shards.contains(&shards.first()) || from.shards.end != shards.end() {
        let held = from.describe_shards();
        format!("it holds {held}; move all of its shards, or their upper part")
    } else {
        return Ok(());
    };
    Err(PostgresError::Mismatch(reason))
}

/// Creates the tables and the record of the target, unless an earlier attempt has.
async fn prepare(
    source: &Side,
    from: &Record,
    target: &Side,
    found: Option<Record>,
    shards: ShardRange,
) -> Result<Record, PostgresError> {
    check_source(from, shards).map_err(|error| error.in_database(source.name.to_owned()))?;

    let create = || {
        target
            .catalog
            .create(&from.store_id, shards, from.shard_count, RECEIVING)
    };
    let to = match found {
        Some(to) => to,
        None => target.run(create).await?,
    };

    if to.state != RECEIVING || !holds(&to, from, shards) {
        let held = to.describe_shards();
        return Err(target.refuse(format!("it is not empty, but holds {held}; use a new one")));
    }
    Ok(to)
}

/// Fences `shards` in the source, and names `to` as their target. It can replace another target,
/// which may have been lost.
async fn fence(source: &Side, shards: ShardRange, to: &Record) -> Result<(), PostgresError> {
    let first = shards.first();
    let transaction = source.catalog.pool.begin().await?;

    // Waits for the claims that have found the shards unfenced, so that their owners are seen.
    let lock = "SELECT FROM greenroom_database FOR UPDATE";
    transaction.batch_execute(lock).await?;
    let from = Record::read(&transaction).await?;
    check_source(&from, shards)?;

    if from.moving_to.is_none() {
        // A journal takes an advance by 1 for its own write whose response was lost.
        let invalidate = format!(
            "SELECT greenroom_fence_v1(array_agg(writer)) FROM greenroom_shards
                WHERE shard >= {first};
            UPDATE greenroom_shards SET writer = NULL WHERE shard >= {first};
            INSERT INTO greenroom_owners AS it
                SELECT 'journal ' || to_hex(journal # (1::bigint << 63)), 0, 2
                FROM greenroom_journal_shards WHERE shard >= {first} ORDER BY journal
                ON CONFLICT ON CONSTRAINT greenroom_owners_pkey
                DO UPDATE SET sequence = it.sequence + 2"
        );
        transaction.batch_execute(&invalidate).await?;
        if first == 0 {
            transaction.batch_execute(FENCE_LOGS).await?;
        }
    }

    let update = format!("UPDATE greenroom_database SET unfenced_end = {first}, moving_to = $1");
    let id = &to.database_id;
    transaction
        .execute_typed(&update, &[(id, Type::TEXT)])
        .await?;
    transaction.finish("COMMIT").await
}

/// Logs and elections have no owner, so this makes their statements fail. Rows are copied by column
/// position. A schema of an earlier release lacks the last two tables.
const FENCE_LOGS: &str = "
    ALTER TABLE greenroom_logs RENAME last_index TO moved;
    ALTER TABLE greenroom_log_snapshots RENAME trimmed_index TO moved;
    ALTER TABLE IF EXISTS greenroom_leaders RENAME version TO moved;
    ALTER TABLE IF EXISTS greenroom_replicators RENAME version TO moved";

/// Rows of one table that an index scan finds without skipping many others.
struct Rows {
    table: &'static str,
    /// The columns of the primary key that `condition` does not fix.
    key: &'static str,
    /// The SQL expression for the size of a row's value.
    size: &'static str,
    condition: String,
}

/// A row of a [`Page`].
#[derive(PartialEq)]
struct PageRow {
    /// The whole row as text.
    text: String,
    /// The key as SQL literals.
    key: String,
}

type Page = Vec<PageRow>;

/// What a [`Page`] is read with.
#[derive(Clone, Copy)]
enum PageContent {
    WholeRows,
    /// The text of each row is empty.
    KeysOnly,
}

impl Rows {
    /// Returns the SQL condition for the rows that follow the key `after`.
    fn following(&self, after: &Option<String>) -> String {
        let Self { key, condition, .. } = self;
        let start = after
            .as_ref()
            .map(|after| format!("AND ({key}) > ({after})"));
        format!("{condition} {}", start.unwrap_or_default())
    }

    /// Reads the page that follows `after`.
    async fn page(
        &self,
        client: &Client,
        after: &Option<String>,
        content: PageContent,
    ) -> Result<Page, PostgresError> {
        let Self {
            table,
            key,
            size,
            condition,
        } = self;
        let has_rows = matches!(content, PageContent::WholeRows);
        let outer_key = format!("page.{}", key.replace(", ", ", page."));
        let literals = vec!["%L"; key.split(',').count()].join(", ");

        // Only the values that fit are fetched.
        let query = format!(
            "SELECT coalesce((
                SELECT it::text FROM {table} it
                WHERE {has_rows} AND {condition} AND ({key}) = ({outer_key})
            ), ''), format('{literals}', {key})
            FROM (
                SELECT {key}, sum({size}) OVER (ORDER BY {key} ROWS UNBOUNDED PRECEDING) - {size}
                    AS earlier
                FROM {table} WHERE {} ORDER BY {key} LIMIT {PAGE_LEN}
            ) page WHERE earlier < {PAGE_SIZE} ORDER BY {key}",
            self.following(after)
        );

        let mut page = Page::new();
        for row in client.query_typed(&query, &[]).await? {
            page.push(PageRow {
                text: row.try_get(0)?,
                key: row.try_get(1)?,
            });
        }
        Ok(page)
    }
}

/// Lists everything that moves with `shards`. Shards and journals come before their records.
async fn list_rows(source: &Side, shards: ShardRange) -> Result<Vec<Rows>, PostgresError> {
    let rows = |table, key, size, condition: &str| Rows {
        table,
        key,
        size,
        condition: condition.to_owned(),
    };

    let moved = format!("shard >= {}", shards.first());
    let mut list = vec![
        rows("greenroom_shards", "entity_type, shard", "0", &moved),
        rows("greenroom_journal_shards", "journal", "0", &moved),
    ];

    let transaction = source.catalog.pool.begin().await?;
    let query = format!(
        "SELECT format('entity_type = %L AND shard = %L', entity_type, shard)
            FROM greenroom_shards WHERE {moved}"
    );
    for shard in transaction.query_typed(&query, &[]).await? {
        let condition = shard.try_get(0)?;
        list.push(rows("greenroom_records", "key", "length(value)", condition));
    }

    // By keyspace, because an index scan does not stop at the upper bound of a row comparison.
    let query = format!(
        "SELECT format('journal = %L AND keyspace = %L', journal, number)
            FROM greenroom_journal_shards it, generate_series(0, 255) number
            WHERE {moved} AND EXISTS (
                SELECT FROM greenroom_journal
                WHERE journal = it.journal AND keyspace = number OFFSET 0
            )"
    );
    for keyspace in transaction.query_typed(&query, &[]).await? {
        let condition = keyspace.try_get(0)?;
        list.push(rows(
            "greenroom_journal",
            "index",
            "length(record)",
            condition,
        ));
    }
    let has_cluster = ClusterState::read(&transaction).await?.is_some();
    transaction.finish("ROLLBACK").await?;

    // The members register again when they restart.
    if shards.first() == 0 && has_cluster {
        list.extend([
            rows("greenroom_cluster", "is_only_row", "0", "true"),
            rows("greenroom_leaders", "log", "0", "true"),
            rows("greenroom_replicators", "name", "0", "true"),
        ]);
    }

    if shards.first() == 0 {
        list.extend([
            rows("greenroom_owners", "name", "0", ClusterTables::LABEL_ROWS),
            rows("greenroom_logs", "log", "0", "true"),
            rows(
                "greenroom_log_entries",
                "log, index",
                "length(entry)",
                "true",
            ),
            rows("greenroom_log_snapshots", "log", "length(snapshot)", "true"),
        ]);
    }
    Ok(list)
}

async fn copy(
    source: &Side,
    target: &Side,
    shards: ShardRange,
    progress: &mut Progress<'_>,
) -> Result<(), PostgresError> {
    for rows in &source.run(|| list_rows(source, shards)).await? {
        let mut after = None;
        loop {
            let mut page = source.run(|| read(source, rows, &after)).await?;
            // The empty page at the end shows that the target has no further rows.
            target.run(|| insert(target, rows, &after, &page)).await?;

            let count = page.len();
            let Some(last) = page.pop() else { break };
            after = Some(last.key);
            progress(MoveStep::Copied(count));
        }
    }

    // The fencing tokens of journals keep rising.
    let epoch = source.run(|| source.catalog.pool.new_epoch(0)).await?;
    target
        .run(|| target.catalog.pool.new_epoch(epoch))
        .await
        .map(drop)
}

async fn read(source: &Side, rows: &Rows, after: &Option<String>) -> Result<Page, PostgresError> {
    let transaction = source.catalog.pool.begin().await?;
    let page = rows
        .page(&transaction, after, PageContent::WholeRows)
        .await?;
    transaction.finish("ROLLBACK").await?;
    Ok(page)
}

/// Stores `page` in the target, and checks that the same query returns it there.
async fn insert(
    target: &Side,
    rows: &Rows,
    after: &Option<String>,
    page: &Page,
) -> Result<(), PostgresError> {
    let table = rows.table;
    let transaction = target.catalog.pool.begin().await?;

    // A second process with the same move must not bring back rows that nodes have deleted.
    if Record::lock(&transaction).await?.state != RECEIVING {
        let reason = "another process has completed the copy; repeat the move to finish it";
        return Err(PostgresError::Mismatch(reason.to_owned()));
    }

    let texts: Vec<_> = page.iter().map(|row| row.text.as_str()).collect();
    let sql =
        format!("INSERT INTO {table} SELECT * FROM unnest($1::{table}[]) ON CONFLICT DO NOTHING");
    transaction
        .execute_typed(&sql, &[(&texts, Type::TEXT_ARRAY)])
        .await?;

    let stored = rows
        .page(&transaction, after, PageContent::WholeRows)
        .await?;
    if stored != *page {
        return Err(PostgresError::Mismatch(format!(
            "its table {table} differs from that of the source; repeat the move with an empty \
             database"
        )));
    }
    transaction.finish("COMMIT").await
}

/// Deletes the page that follows `after`. Returns its length and its last key, unless it is empty.
async fn delete(
    source: &Side,
    rows: &Rows,
    after: &Option<String>,
    to: &Record,
) -> Result<Option<(usize, String)>, PostgresError> {
    let transaction = source.catalog.pool.begin().await?;

    let mut page = Page::new();
    // Another process may have finished, and the database may have been reused since.
    if Record::lock(&transaction).await?.moving_to.as_ref() == Some(&to.database_id) {
        page = rows
            .page(&transaction, after, PageContent::KeysOnly)
            .await?;
    }

    if let Some(PageRow { key: last, .. }) = page.last() {
        let Rows { table, key, .. } = rows;
        let following = rows.following(after);
        let sql = format!("DELETE FROM {table} WHERE {following} AND ({key}) <= ({last})");
        transaction.batch_execute(&sql).await?;
    }
    transaction.finish("COMMIT").await?;

    let count = page.len();
    Ok(page.pop().map(|last| (count, last.key)))
}
