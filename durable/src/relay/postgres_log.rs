//! The [`KeptRows`] of an inbox in PostgreSQL.
//!
//! # Design
//!
//! A batch is one row of `greenroom_inbox_taken`, with arrays. So keeping it costs one insert and
//! one entry of an index, and the table that is polled has only the rows that wait.

use std::time::Duration;

use futures::future::BoxFuture;
use greenroom::Failure;
use tokio_postgres::types::{ToSql, Type};

use super::kept::{BatchId, Expired, KeptBatch, KeptRows, MAX_BATCHES, Tail, TakenBatch};
use super::postgres::PostgresInbox;
use super::row::ROW_OVERHEAD;
use super::scope::{Scope, check_guards, check_owner, millis_of};
use crate::wall_time::WallTime;

/// The condition of each change in a statement of [`PostgresInbox::change`].
const IS_ALLOWED: &str = "(SELECT is_owner AND is_in_step FROM guards)";

impl PostgresInbox {
    /// Runs the common table expressions `changes`, and returns the guards and then `columns`, each
    /// of which begins with a comma.
    async fn change(
        &self,
        guards: &str,
        changes: &str,
        columns: &str,
        parameters: &[(&(dyn ToSql + Sync), Type)],
    ) -> Result<tokio_postgres::Row, Failure> {
        let sql =
            format!("WITH guards AS (SELECT {guards}), {changes} SELECT *{columns} FROM guards");
        let row = self.pool.commit_one(&sql, parameters, Duration::ZERO);
        let row = row.await?;

        check_guards(&row)?;
        Ok(row)
    }

    /// Returns `None` if this cluster has no log yet.
    async fn read_tail(&self, scope: &Scope) -> Result<Option<Tail>, Failure> {
        let row = self.query(&tail_sql(scope), &[]).await?;
        check_owner(&row)?;
        let Some(begun_at) = row.try_get("begun_at")? else {
            return Ok(None);
        };

        let column = |name| row.try_get(name).map(Option::<Vec<i64>>::unwrap_or_default);
        let ids = column("sequences")?.into_iter().zip(column("tokens")?);
        let batches = ids
            .zip(column("sizes")?)
            .map(|((sequence, token), size)| KeptBatch {
                id: BatchId { sequence, token },
                size: usize::try_from(size).unwrap_or_default(),
            });

        Ok(Some(Tail {
            batches: batches.collect(),
            expired: BatchId {
                sequence: row.try_get("expired_sequence")?,
                token: row.try_get("expired_token")?,
            },
            expired_until: row.try_get("expired_until")?,
            begun_at,
            accepts_gap: row.try_get("accepts_gap")?,
            prepared: column("prepared")?,
        }))
    }
}

impl KeptRows for PostgresInbox {
    fn tail(&self) -> BoxFuture<'_, Result<Tail, Failure>> {
        Box::pin(async move {
            let scope = self.scope();
            if let Some(tail) = self.read_tail(&scope).await? {
                return Ok(tail);
            }

            let Scope {
                log, cluster_name, ..
            } = &scope;
            let begin = format!(
                "WITH begun AS (INSERT INTO {log} VALUES ({cluster_name}) ON CONFLICT DO NOTHING)
                SELECT true"
            );
            self.pool.commit_one(&begin, &[], Duration::ZERO).await?;

            let tail = self.read_tail(&scope).await?;
            tail.ok_or_else(|| Failure::message(format!("a new row of {log} is not visible")))
        })
    }

    fn keep<'a>(
        &'a self,
        last: BatchId,
        batches: &'a [TakenBatch],
        now: WallTime,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            let mut columns = [const { Vec::<i64>::new() }; 5];
            for TakenBatch { id, rows, .. } in batches {
                for row in rows {
                    let values = [
                        row.transaction,
                        row.number,
                        row.inserted_at,
                        id.sequence,
                        id.token,
                    ];
                    for (column, value) in columns.iter_mut().zip(values) {
                        column.push(value);
                    }
                }
            }
            let parameters = columns
                .each_ref()
                .map(|column| (column as &(dyn ToSql + Sync), Type::INT8_ARRAY));

            let scope = self.scope();
            let changes = keep_sql(&scope, now);
            self.change(&scope.guards(last), &changes, "", &parameters)
                .await?;
            Ok(())
        })
    }

    fn give_back(&self, last: BatchId, from: i64) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            let scope = self.scope();
            let Scope {
                taken,
                returned,
                cluster_name,
                ..
            } = &scope;
            let changes = format!(
                "lost AS (
                    DELETE FROM {taken}
                    WHERE {IS_ALLOWED} AND cluster_name = {cluster_name} AND sequence >= {from}
                    RETURNING *
                ), given_back AS (
                    INSERT INTO {returned}
                    SELECT (SELECT coalesce(min(place), 0) FROM {returned})
                            - row_number() OVER (ORDER BY sequence DESC, place_in_batch DESC),
                        transaction_id, number, inserted_at, message
                    FROM lost, unnest(transaction_ids, numbers, insert_times, messages)
                        WITH ORDINALITY
                        AS kept (transaction_id, number, inserted_at, message, place_in_batch)
                )"
            );

            self.change(&scope.guards(last), &changes, "", &[]).await?;
            Ok(())
        })
    }

    fn expire(&self, last: BatchId, cutoff: WallTime) -> BoxFuture<'_, Result<Expired, Failure>> {
        Box::pin(async move {
            let scope = self.scope();
            let Scope {
                log, cluster_name, ..
            } = &scope;
            let columns = format!(
                ", EXISTS (SELECT FROM due) AS has_more,
                coalesce(
                    (SELECT sequence FROM due WHERE cluster_name = {cluster_name}),
                    (SELECT expired_sequence FROM {log} WHERE cluster_name = {cluster_name})
                ) AS until"
            );

            let changes = expire_sql(&scope, cutoff);
            let guards = scope.guards(last);
            let row = self.change(&guards, &changes, &columns, &[]).await?;
            Ok(Expired {
                until: row.try_get("until")?,
                has_more: row.try_get("has_more")?,
            })
        })
    }

    fn close_gap(
        &self,
        last: BatchId,
        restart_after: Option<BatchId>,
    ) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            let scope = self.scope();
            let Scope {
                log,
                taken,
                cluster_name,
                ..
            } = &scope;
            let changes = format!(
                "deleted AS (
                    DELETE FROM {taken}
                    WHERE {IS_ALLOWED} AND cluster_name = {cluster_name} AND $1 IS NOT NULL
                ), updated AS (
                    UPDATE {log} SET accepts_gap = false,
                        expired_sequence = coalesce($1, expired_sequence),
                        expired_token = coalesce($2, expired_token),
                        expired_until = CASE WHEN $1 IS NULL THEN expired_until ELSE now() END
                    WHERE {IS_ALLOWED} AND cluster_name = {cluster_name}
                )"
            );

            let sequence = restart_after.map(|id| id.sequence);
            let token = restart_after.map(|id| id.token);
            let parameters: [(&(dyn ToSql + Sync), Type); 2] =
                [(&sequence, Type::INT8), (&token, Type::INT8)];
            self.change(&scope.guards(last), &changes, "", &parameters)
                .await?;
            Ok(())
        })
    }

    fn accept_statement(&self) -> String {
        let Scope {
            log, cluster_name, ..
        } = self.scope();
        format!("UPDATE {log} SET accepts_gap = true WHERE cluster_name = {cluster_name}")
    }

    fn count_inserted_until(&self, time: i64) -> BoxFuture<'_, Result<u64, Failure>> {
        Box::pin(async move {
            let sql = format!(
                "SELECT count(*) FROM ({}) AS waiting WHERE {} <= {time}",
                self.scope().waiting(),
                millis_of("inserted_at")
            );
            let row = self.pool.read_shared(&sql, &[]).await?;
            Ok(row.try_get::<_, i64>(0)?.cast_unsigned())
        })
    }
}

/// Returns the statement for a [`Tail`]. It has one row, even without a log.
fn tail_sql(scope: &Scope) -> String {
    let Scope {
        log,
        taken,
        cluster_name,
        is_owner,
        ..
    } = scope;
    let begun_at = millis_of("begun_at");
    let expired_until = millis_of("expired_until");

    format!(
        "SELECT newest.*, expired_sequence, expired_token, accepts_gap,
            {expired_until} AS expired_until,
            {begun_at} AS begun_at,
            ARRAY(SELECT transaction::text::bigint FROM pg_catalog.pg_prepared_xacts
                WHERE database = current_database()) AS prepared,
            pg_is_in_recovery() AS is_standby,
            {is_owner} AS is_owner
        FROM (
            SELECT array_agg(sequence ORDER BY sequence DESC) AS sequences,
                array_agg(token ORDER BY sequence DESC) AS tokens,
                array_agg(size ORDER BY sequence DESC) AS sizes
            FROM (
                SELECT sequence, token, size FROM {taken} WHERE cluster_name = {cluster_name}
                ORDER BY sequence DESC LIMIT {MAX_BATCHES}
            ) AS batches
        ) AS newest LEFT JOIN {log} ON cluster_name = {cluster_name}"
    )
}

/// Returns the changes that move the rows in the parameters to their batches.
fn keep_sql(scope: &Scope, now: WallTime) -> String {
    let now = now.as_millis();
    let Scope {
        inbox,
        taken,
        returned,
        cluster_name,
        ..
    } = scope;
    let millis = millis_of("waiting.inserted_at");

    // The subquery makes each row a lookup in the index. A join could be planned as a scan of the
    // table, whose statistics are rarely right.
    let [from_inbox, from_returned] = [inbox, returned].map(|table| {
        format!(
            "DELETE FROM {table} AS waiting WHERE {IS_ALLOWED} AND ctid = ANY (ARRAY(
                SELECT (
                    SELECT ctid FROM {table} AS waiting
                    WHERE (waiting.transaction_id, waiting.number, {millis})
                        = (wanted.transaction_id, wanted.number, wanted.millis)
                ) FROM wanted
            )) RETURNING transaction_id, number, {millis} AS millis, inserted_at, message"
        )
    });

    // A restored database lacks some rows, and a batch can be empty there.
    let arrays = ["transaction_id", "number", "inserted_at", "message"].map(|column| {
        let array = format!("array_agg({column} ORDER BY place)");
        format!("coalesce({array} FILTER (WHERE message IS NOT NULL), '{{}}')")
    });
    let arrays = arrays.join(", ");

    // Unlike a left join, a full one is never a nested loop, which would take quadratic time.
    format!(
        "wanted AS (
            SELECT * FROM unnest($1, $2, $3, $4, $5) WITH ORDINALITY
                AS wanted (transaction_id, number, millis, sequence, token, place)
        ), from_inbox AS ({from_inbox}), from_returned AS ({from_returned}), kept AS (
            INSERT INTO {taken}
            SELECT {cluster_name}, sequence, token, to_timestamp({now} / 1000.0),
                coalesce(sum({ROW_OVERHEAD} + octet_length(message)), 0), {arrays}
            FROM wanted FULL JOIN (TABLE from_inbox UNION ALL TABLE from_returned) AS moved
                USING (transaction_id, number, millis)
            WHERE {IS_ALLOWED}
            GROUP BY sequence, token
        )"
    )
}

/// Returns the changes that delete the oldest batches of each log. `due` has the last of each.
fn expire_sql(scope: &Scope, cutoff: WallTime) -> String {
    let cutoff = cutoff.as_millis();
    let Scope { log, taken, .. } = scope;
    let oldest = format!(
        "SELECT ctid, sequence, token, taken_at FROM {taken} AS taken
        WHERE taken.cluster_name = log.cluster_name AND taken.sequence > log.expired_sequence
        ORDER BY taken.sequence LIMIT {MAX_BATCHES}"
    );

    // Clocks differ, so an earlier batch can have a later time. It must not stay behind alone.
    format!(
        "due AS (
            SELECT cluster_name, expired_sequence, sequence, token, taken_at
            FROM {log} AS log, LATERAL (
                SELECT * FROM ({oldest}) AS oldest WHERE taken_at < to_timestamp({cutoff} / 1000.0)
                ORDER BY sequence DESC LIMIT 1
            ) AS last
            WHERE {IS_ALLOWED}
        ), deleted AS (
            DELETE FROM {taken} WHERE ctid = ANY (ARRAY(
                SELECT oldest.ctid FROM due AS log, LATERAL ({oldest}) AS oldest
                WHERE oldest.sequence <= log.sequence
            ))
        ), updated AS (
            UPDATE {log} AS log SET (expired_sequence, expired_token, expired_until)
                = (due.sequence, due.token, due.taken_at)
            FROM due WHERE log.cluster_name = due.cluster_name
        )"
    )
}
