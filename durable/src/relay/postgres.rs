//! The table of an [`Inbox`] in PostgreSQL.

use std::time::Duration;

use futures::future::BoxFuture;
use greenroom::Failure;
use greenroom_protocols::postgres::{Postgres, PostgresPool};
use parking_lot::Mutex;
use tokio_postgres::types::{ToSql, Type};

use super::access;
use super::claimant::{ClaimError, Claimant};
use super::companions::{self, Companions};
use super::definition::Inbox;
use super::kept::BatchId;
use super::owner::OwnerTable;
use super::row::{ROW_OVERHEAD, Row, RowId};
use super::scope::{Scope, check_guards, millis_of};
use super::table::{Backlog, Filter, InboxTable, Page, Unread};
use crate::store::records::digest;

/// One for the rows, and one to count them.
const CONNECTIONS: usize = 2;

const LOCK_TIMEOUT: &str = "10s";

impl Inbox {
    /// The SQL that creates the table `greenroom_inbox`, those whose names begin like it, and the
    /// function `greenroom_send(bytea)`, without default privileges. A node creates those that are
    /// missing. Put it into a migration if the application can start before the first node, or if
    /// the nodes may not create tables. It can run again, and then keeps all rows and grants.
    pub const SCHEMA_SQL: &str = companions::SCHEMA_SQL;

    /// Returns the statements that let the quoted `role` run the inbox in the search path.
    #[doc(hidden)]
    #[must_use]
    pub fn grants_sql(role: &str) -> String {
        let grant = |(name, privileges)| format!("GRANT {privileges} ON {name} TO {role};\n");
        let tables = [("greenroom_inbox", "SELECT, DELETE")].into_iter();
        tables.chain(companions::TABLES).map(grant).collect()
    }

    /// Defines the inbox in the database and the [schema](Postgres::schema) of `postgres`, which
    /// need not be those of the entities. The first cluster that starts it becomes its owner, and
    /// takes its rows over up to two connections.
    pub fn postgres(postgres: &Postgres) -> Self {
        let schema = postgres.quoted_schema();
        let prefix = schema.map(|schema| format!("{schema}."));
        let scope = Scope::unclaimed(&prefix.unwrap_or_default());

        let mut pool = PostgresPool::new(postgres, CONNECTIONS, LOCK_TIMEOUT);
        // A claim that has lost a race must see the winner.
        pool.on_begin("SET TRANSACTION ISOLATION LEVEL READ COMMITTED");
        // Otherwise row-level security would make the tables look empty.
        pool.on_begin("SET LOCAL row_security = off");
        // A late statement of an earlier relay must not change the log while another one does.
        let lock = digest(scope.inbox.as_bytes())[0].cast_signed();
        pool.on_begin(&format!("SELECT pg_advisory_xact_lock({lock})"));

        Self::new(PostgresInbox {
            postgres: postgres.clone(),
            pool,
            name: scope.inbox.clone(),
            scope: Mutex::new(scope),
        })
    }
}

pub(super) struct PostgresInbox {
    postgres: Postgres,
    pub(super) pool: PostgresPool,
    /// With its schema, so that a read needs no transaction to set the search path.
    name: String,
    /// That of the last claim.
    scope: Mutex<Scope>,
}

impl PostgresInbox {
    pub(super) fn scope(&self) -> Scope {
        self.scope.lock().clone()
    }

    /// Runs a query with one row, which has the column `is_standby`.
    pub(super) async fn query(
        &self,
        sql: &str,
        parameters: &[(&(dyn ToSql + Sync), Type)],
    ) -> Result<tokio_postgres::Row, Failure> {
        let row = self.pool.read_shared(sql, parameters).await?;

        // It can still have rows that were taken long ago.
        if row.try_get("is_standby")? {
            self.pool.close_idle();
            return Err(Failure::message("the server is a standby"));
        }
        Ok(row)
    }

    /// Returns the statement for a page. It has one row, so that it shows its snapshot even if the
    /// table is empty.
    fn read_sql(&self, last: BatchId, filter: Filter<'_>, max_size: usize) -> String {
        let comparison = match filter {
            Filter::Only { .. } => "= ANY",
            Filter::Except(_) => "<> ALL",
        };
        // One row more than a page shows where the next one begins.
        let limit = max_size.div_ceil(ROW_OVERHEAD) + 1;
        let inserted_at = millis_of("inserted_at");
        let select = |table: &str, read_as: &str, condition: &str| {
            format!(
                "(SELECT {read_as} AS read_as, transaction_id, number,
                    {inserted_at} AS inserted_at, message
                FROM {table} WHERE {read_as} {condition} AND {read_as} <= $4
                    AND substr(message, 2, 8) {comparison} ($3)
                ORDER BY {read_as}, number LIMIT {limit})"
            )
        };

        let scope = self.scope.lock();
        let unread = [
            select(&scope.inbox, "transaction_id", "= ANY ($2)"),
            select(&scope.inbox, "transaction_id", ">= $1"),
            // No negative transaction is ever open, so none is among the earlier ones.
            select(&scope.returned, "place", ">= $1"),
        ];
        let unread = unread.join(" UNION ALL ");
        let guards = scope.guards(last);

        format!(
            "SELECT
                array_agg(read_as ORDER BY place) FILTER (WHERE fits) AS read_as,
                array_agg(transaction_id ORDER BY place) FILTER (WHERE fits) AS transactions,
                array_agg(number ORDER BY place) FILTER (WHERE fits) AS numbers,
                array_agg(inserted_at ORDER BY place) FILTER (WHERE fits) AS times,
                array_agg(message ORDER BY place) FILTER (WHERE fits) AS messages,
                min(read_as) FILTER (WHERE NOT fits) AS next,
                pg_is_in_recovery() AS is_standby,
                {guards},
                pg_snapshot_xmax(pg_current_snapshot())::text::bigint AS first_invisible,
                ARRAY(SELECT pg_snapshot_xip(pg_current_snapshot())::text::bigint) AS open
            FROM (
                SELECT *, row_number() OVER page AS place,
                    row_number() OVER page = 1
                        OR sum({ROW_OVERHEAD} + octet_length(message)) OVER page <= {max_size}
                        AS fits
                FROM ({unread}) AS unread
                WINDOW page AS (ORDER BY read_as, number ROWS UNBOUNDED PRECEDING)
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

            let tables = Companions::open(&self.pool, &self.name).await?;

            // A role without the privileges must fail now, and not at the first row.
            let probe = format!(
                "WITH deleted AS (DELETE FROM {0} WHERE false)
                SELECT EXISTS (SELECT message FROM {0} WHERE false)",
                self.name
            );
            self.pool.commit_one(&probe, &[], Duration::ZERO).await?;

            Ok(access::report(&self.pool, &tables.schema).await?)
        })
    }

    fn claim<'a>(&'a self, claimant: &'a Claimant) -> BoxFuture<'a, Result<(), ClaimError>> {
        Box::pin(async move {
            let data_id = claimant.data_id().await?;

            // A migration or a restore can add or remove the tables at any time.
            let tables = Companions::open(&self.pool, &self.name).await;
            let tables = tables.map_err(|error| ClaimError::Database(error.into()))?;

            let scope = OwnerTable::new(&tables.schema)
                .claim(&self.pool, &claimant.cluster_name, data_id)
                .await?;
            *self.scope.lock() = scope;
            Ok(())
        })
    }

    fn disconnect(&self) {
        self.pool.close_idle();
    }

    fn read<'a>(
        &'a self,
        last: BatchId,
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
            let sql = self.read_sql(last, filter, max_size);
            let page = self.query(&sql, &parameters).await?;
            check_guards(&page)?;

            let column = |name| {
                page.try_get(name)
                    .map(Option::<Vec<i64>>::unwrap_or_default)
            };
            let read_as = column("read_as")?;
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
                transaction: read_as[index],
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

    fn measure(&self) -> BoxFuture<'_, Result<Backlog, Failure>> {
        Box::pin(async move {
            let sql = format!(
                "SELECT count(*), greatest(extract(epoch FROM now() - min(inserted_at)), 0)::bigint
                FROM ({}) AS waiting",
                self.scope().waiting()
            );
            let row = self.pool.read_shared(&sql, &[]).await?;

            let column = |index: usize| row.try_get(index).map(i64::cast_unsigned);
            Ok(Backlog {
                rows: column(0)?,
                age: Duration::from_secs(column(1)?),
            })
        })
    }
}
