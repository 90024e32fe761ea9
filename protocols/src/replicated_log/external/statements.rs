//! [`Statements`]: runs single statements in PostgreSQL, each as a transaction of its own.
//!
//! A node that is paused in an explicit transaction would keep its locks, and block all others.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};
use tokio_postgres::Row;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{FromSql, ToSql, Type};

use super::store::StoreError;
use crate::postgres_client::{PooledConnection, Postgres, PostgresError, PostgresPool};

/// The expressions that make the commit of a statement wait, and warn if that is cancelled.
const DURABLE: &str = "
    set_config('client_min_messages', 'warning', true),
    CASE WHEN current_setting('synchronous_commit') = 'off'
        THEN set_config('synchronous_commit', 'on', true) END";

/// The code with which our functions report that acknowledged commits are missing.
const DATA_LOST: &str = "GR001";

pub(super) type Parameter<'a> = (&'a (dyn ToSql + Sync), Type);

/// Clones share their connections.
#[derive(Debug, Clone)]
pub(super) struct Statements {
    pool: Arc<PostgresPool>,
    /// The quoted schema. The pool selects it only within transactions.
    pub(super) schema: Option<String>,
}

impl Statements {
    pub(super) fn new(postgres: &Postgres, pool: PostgresPool) -> Self {
        Self {
            pool: Arc::new(pool),
            schema: postgres.schema.clone(),
        }
    }

    /// Runs `sql` within `limit`. It qualifies the names that start with `greenroom_`, and replaces
    /// `{durable}`. If a row has the column `is_standby`, that must be false.
    pub(super) async fn query(
        &self,
        sql: &str,
        parameters: &[Parameter<'_>],
        limit: Duration,
    ) -> Result<Vec<Row>, StoreError> {
        let mut sql = sql.replace("{durable}", DURABLE);
        if let Some(schema) = &self.schema {
            sql = sql
                .replace("greenroom_", &format!("{schema}.greenroom_"))
                // A constraint belongs to its table, and its name cannot be qualified.
                .replace(&format!("CONSTRAINT {schema}."), "CONSTRAINT ");
        }

        let deadline = Instant::now() + limit;
        let late = || PostgresError::Unavailable(format!("no response within {limit:?}"));
        let client = timeout_at(deadline, self.pool.get())
            .await
            .unwrap_or_else(|_| Err(late()))
            .map_err(|error| StoreError::Unavailable(error.to_string()))?;

        let run = async {
            loop {
                match client.query_typed(&sql, parameters).await {
                    Err(error) if is_conflict(&error) => {}
                    result => return result,
                }
            }
        };

        let is_standby = |row: &Row| row.try_get("is_standby").unwrap_or(false);
        let error = match timeout_at(deadline, run).await {
            Ok(Ok(rows)) if rows.first().is_some_and(is_standby) => {
                let remedy = "add `target_session_attrs=primary` to the URL";
                PostgresError::Unavailable(format!("the server is a standby; {remedy}"))
            }
            Ok(Ok(rows)) => match client.check_replicated() {
                Ok(()) => return Ok(rows),
                Err(error) => error,
            },
            Ok(Err(error)) => match describe_loss(&error) {
                Some(loss) => return Err(StoreError::DataLost(loss)),
                None => error.into(),
            },
            Err(_) => late(),
        };

        // The connection may be busy, or lead to a server that is no longer the primary.
        drop(PooledConnection::take(client));
        Err(StoreError::Unknown(error.to_string()))
    }

    /// Like [`query`](Self::query), for a statement that returns one row.
    pub(super) async fn query_one(
        &self,
        sql: &str,
        parameters: &[Parameter<'_>],
        limit: Duration,
    ) -> Result<Row, StoreError> {
        let row = self.query(sql, parameters, limit).await?.pop();
        row.ok_or_else(|| StoreError::Unknown("PostgreSQL has returned no row".to_owned()))
    }
}

/// Returns whether the server has rolled the statement back in favor of another one. That is common
/// if its default isolation level is stricter than `READ COMMITTED`.
fn is_conflict(error: &tokio_postgres::Error) -> bool {
    let conflicts = [
        SqlState::T_R_SERIALIZATION_FAILURE,
        SqlState::T_R_DEADLOCK_DETECTED,
    ];
    error.code().is_some_and(|code| conflicts.contains(code))
}

fn describe_loss(error: &tokio_postgres::Error) -> Option<String> {
    let error = error.as_db_error()?;
    let is_dropped = *error.code() == SqlState::INVALID_SCHEMA_NAME;
    let is_loss = is_dropped || error.code().code() == DATA_LOST;
    is_loss.then(|| format!("PostgreSQL: {}", error.message()))
}

pub(super) fn column<'a, T: FromSql<'a>>(row: &'a Row, name: &str) -> Result<T, StoreError> {
    row.try_get(name)
        .map_err(|error| StoreError::Unknown(PostgresError::from(error).to_string()))
}
