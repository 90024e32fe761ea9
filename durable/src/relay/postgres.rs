//! The table of an [`Inbox`] in PostgreSQL.

use std::time::Duration;

use futures::future::BoxFuture;
use greenroom::Failure;
use greenroom_protocols::postgres::{Postgres, PostgresPool};
use parking_lot::Mutex;
use tokio_postgres::types::{ToSql, Type};

use super::access;
use super::claimant::{ClaimError, Claimant};
use super::definition::Inbox;
use super::owner::OwnerTable;
use super::table::{Backlog, Filter, InboxTable, Page, ROW_OVERHEAD, Row, RowId, Unread};

/// One for the rows, and one to count them.
const CONNECTIONS: usize = 2;

const LOCK_TIMEOUT: &str = "10s";

/// [`RowId::inserted_at`] of the row `inbox`.
const INSERTED_AT: &str = "floor(extract(epoch FROM inbox.inserted_at) * 1000)::bigint";

const OWNER_CHANGED: &str = "the owner of the inbox has changed";

/// The condition of a cluster that has not claimed the inbox.
const NEVER: &str = "false";

impl Inbox {
    /// The SQL that creates the tables `greenroom_inbox` and `greenroom_inbox_owner`, and the
    /// function `greenroom_send(bytea)`, without default privileges. A node creates those that are
    /// missing. Put it into a migration if the application can start before the first node, or if
    /// the nodes may not create tables. It can run again, and then keeps all rows and grants.
    pub const SCHEMA_SQL: &str = include_str!("inbox.sql");

    /// Defines the inbox in the database and the [schema](Postgres::schema) of `postgres`, which
    /// need not be those of the entities. The first cluster that starts it becomes its owner, and
    /// takes its rows over up to two connections.
    pub fn postgres(postgres: &Postgres) -> Self {
        let name = match postgres.quoted_schema() {
            Some(schema) => format!("{schema}.greenroom_inbox"),
            None => "greenroom_inbox".to_owned(),
        };

        let mut pool = PostgresPool::new(postgres, CONNECTIONS, LOCK_TIMEOUT);
        // A claim that has lost a race must see the winner.
        pool.on_begin("SET TRANSACTION ISOLATION LEVEL READ COMMITTED");

        Self::new(PostgresInbox {
            postgres: postgres.clone(),
            pool,
            name,
            is_owner: Mutex::new(NEVER.to_owned()),
        })
    }
}

struct PostgresInbox {
    postgres: Postgres,
    pool: PostgresPool,
    /// With its schema, so that a read needs no transaction to set the search path.
    name: String,
    /// The SQL condition that the last claim still holds.
    is_owner: Mutex<String>,
}

impl PostgresInbox {
    /// Returns the statement for a page. It has one row, so that it shows its snapshot even if the
    /// table is empty.
    fn read_sql(&self, filter: Filter<'_>, max_size: usize) -> String {
        let comparison = match filter {
            Filter::Only { .. } => "= ANY",
            Filter::Except(_) => "<> ALL",
        };
        // One row more than a page shows where the next one begins.
        let limit = max_size.div_ceil(ROW_OVERHEAD) + 1;
        let select = |transactions| {
            format!(
                "SELECT transaction_id, number, {INSERTED_AT} AS inserted_at, message
                FROM {} AS inbox WHERE {transactions} AND transaction_id <= $4
                    AND substr(message, 2, 8) {comparison} ($3)
                ORDER BY transaction_id, number LIMIT {limit}",
                self.name
            )
        };
        let earlier = select("transaction_id = ANY ($2)");
        let later = select("transaction_id >= $1");
        let is_owner = self.is_owner.lock();

        format!(
            "SELECT
                array_agg(transaction_id ORDER BY place) FILTER (WHERE fits) AS transactions,
                array_agg(number ORDER BY place) FILTER (WHERE fits) AS numbers,
                array_agg(inserted_at ORDER BY place) FILTER (WHERE fits) AS times,
                array_agg(message ORDER BY place) FILTER (WHERE fits) AS messages,
                min(transaction_id) FILTER (WHERE NOT fits) AS next,
                pg_is_in_recovery() AS is_standby,
                {is_owner} AS is_owner,
                pg_snapshot_xmax(pg_current_snapshot())::text::bigint AS first_invisible,
                ARRAY(SELECT pg_snapshot_xip(pg_current_snapshot())::text::bigint) AS open
            FROM (
                SELECT *, row_number() OVER page AS place,
                    row_number() OVER page = 1
                        OR sum({ROW_OVERHEAD} + octet_length(message)) OVER page <= {max_size}
                        AS fits
                FROM (({earlier}) UNION ALL ({later})) AS unread
                WINDOW page AS (ORDER BY transaction_id, number ROWS UNBOUNDED PRECEDING)
            ) AS placed"
        )
    }
}

impl InboxTable for PostgresInbox {
    fn create(&self) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            self.pool.create_schema(&self.postgres).await?;
            self.pool
                .create_table("greenroom_inbox", Inbox::SCHEMA_SQL)
                .await?;
            self.pool
                .create_function("greenroom_send(bytea)", Inbox::SCHEMA_SQL)
                .await?;

            // A role without the privileges must fail now, and not at the first row.
            let probe = format!(
                "WITH deleted AS (DELETE FROM {0} WHERE false)
                SELECT EXISTS (SELECT message FROM {0} WHERE false)",
                self.name
            );
            self.pool.commit_one(&probe, &[], Duration::ZERO).await?;

            let owners = OwnerTable::open(&self.pool, &self.name).await?;
            Ok(access::report(&self.pool, &owners.schema).await?)
        })
    }

    fn claim<'a>(&'a self, claimant: &'a Claimant) -> BoxFuture<'a, Result<(), ClaimError>> {
        Box::pin(async move {
            let data_id = claimant.data_id().await?;

            // A migration or a restore can add or remove the table at any time.
            let owners = OwnerTable::open(&self.pool, &self.name).await;
            let owners = owners.map_err(|error| ClaimError::Database(error.into()))?;

            let is_owner = owners
                .claim(&self.pool, &claimant.cluster_name, data_id)
                .await?;
            *self.is_owner.lock() = is_owner;
            Ok(())
        })
    }

    fn disconnect(&self) {
        self.pool.close_idle();
    }

    fn read<'a>(
        &'a self,
        unread: &'a Unread,
        filter: Filter<'a>,
        max_size: usize,
    ) -> BoxFuture<'a, Result<Page, Failure>> {
        Box::pin(async move {
            let earlier: Vec<i64> = unread.earlier.iter().copied().collect();
            let (tags, until) = match filter {
                Filter::Only { tags, until } => (tags, until),
                Filter::Except(tags) => (tags, i64::MAX),
            };
            let parameters: [(&(dyn ToSql + Sync), Type); 4] = [
                (&unread.from, Type::INT8),
                (&earlier, Type::INT8_ARRAY),
                (&tags, Type::BYTEA_ARRAY),
                (&until, Type::INT8),
            ];
            let sql = self.read_sql(filter, max_size);
            let page = self.pool.call(&sql, &parameters, Duration::ZERO).await?;
            // It can still have rows that were taken long ago.
            if page.try_get("is_standby")? {
                self.pool.close_idle();
                return Err(Failure::message("the server is a standby"));
            }
            if !page.try_get::<_, bool>("is_owner")? {
                return Err(Failure::message(OWNER_CHANGED));
            }

            let column = |name| {
                page.try_get(name)
                    .map(Option::<Vec<i64>>::unwrap_or_default)
            };
            let transactions = column("transactions")?;
            let numbers = column("numbers")?;
            let times = column("times")?;
            let messages: Option<Vec<Vec<u8>>> = page.try_get("messages")?;

            let row = |(index, message)| Row {
                id: RowId {
                    transaction: transactions[index],
                    number: numbers[index],
                    inserted_at: times[index],
                },
                message,
            };
            Ok(Page {
                rows: messages
                    .into_iter()
                    .flatten()
                    .enumerate()
                    .map(row)
                    .collect(),
                next: page.try_get("next")?,
                invisible: Unread {
                    from: page.try_get("first_invisible")?,
                    earlier: column("open")?.into_iter().collect(),
                },
            })
        })
    }

    fn delete<'a>(&'a self, rows: &'a [RowId]) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            let column = |get: fn(&RowId) -> i64| rows.iter().map(get).collect::<Vec<_>>();
            let transactions = column(|row| row.transaction);
            let numbers = column(|row| row.number);
            let times = column(|row| row.inserted_at);
            let parameters: [(&(dyn ToSql + Sync), Type); 3] = [
                (&transactions, Type::INT8_ARRAY),
                (&numbers, Type::INT8_ARRAY),
                (&times, Type::INT8_ARRAY),
            ];

            // The subquery makes each row a lookup in the index. A join could be planned as a scan
            // of the table, whose statistics are rarely right.
            let name = &self.name;
            let is_owner = self.is_owner.lock().clone();
            let sql = format!(
                "WITH deleted AS (
                    DELETE FROM {name} WHERE {is_owner} AND ctid = ANY (ARRAY(
                        SELECT (
                            SELECT ctid FROM {name} AS inbox
                            WHERE (inbox.transaction_id, inbox.number, {INSERTED_AT})
                                = (taken.transaction_id, taken.number, taken.inserted_at)
                        ) FROM unnest($1, $2, $3) AS taken (transaction_id, number, inserted_at)
                    ))
                ) SELECT {is_owner}"
            );
            let row = self
                .pool
                .commit_one(&sql, &parameters, Duration::ZERO)
                .await?;

            if !row.try_get::<_, bool>(0)? {
                return Err(Failure::message(OWNER_CHANGED));
            }
            Ok(())
        })
    }

    fn measure(&self) -> BoxFuture<'_, Result<Backlog, Failure>> {
        Box::pin(async move {
            let sql = format!(
                "SELECT count(*), greatest(extract(epoch FROM now() - min(inserted_at)), 0)::bigint
                FROM {}",
                self.name
            );
            let row = self.pool.call(&sql, &[], Duration::ZERO).await?;

            let column = |index: usize| row.try_get(index).map(i64::cast_unsigned);
            Ok(Backlog {
                rows: column(0)?,
                age: Duration::from_secs(column(1)?),
            })
        })
    }
}
