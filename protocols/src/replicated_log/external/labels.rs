//! [`Label`]: what the first node records in a schema, for any kind of cluster.
//!
//! Each is a row of `greenroom_owners`. That table is in the schemas of all releases, and a node
//! whose role may only change rows could not add another one.

use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::cluster_tables::ClusterTables;
use crate::postgres_client::placement::Record;
use crate::postgres_client::{Postgres, PostgresError, PostgresPool};

/// A text that later nodes must match.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Label {
    /// The name of the system that the schema belongs to.
    System,
    /// The value of `cluster.mark`.
    Mark,
}

impl Label {
    /// Returns the start of the row's name, which the text follows.
    const fn prefix(self) -> &'static str {
        match self {
            Self::System => "system ",
            Self::Mark => "mark ",
        }
    }
}

impl ClusterTables {
    /// The SQL condition for the rows of `greenroom_owners` that are labels.
    pub const LABEL_ROWS: &str = "(name LIKE 'system %' OR name LIKE 'mark %')";

    /// Returns the [recorded](Self::record_label) text of `label`, if any. It has no time limit.
    ///
    /// # Errors
    ///
    /// Fails if the database is unavailable.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn label(postgres: &Postgres, label: Label) -> Result<Option<String>, PostgresError> {
        let transaction = PostgresPool::new(postgres, 1, "10s").begin().await?;
        if Record::find(&transaction).await?.is_none() {
            return Ok(None);
        }
        read(&transaction, label).await
    }

    /// Records `text` in an existing schema unless that has `label`, and returns the recorded text.
    /// It has no time limit.
    ///
    /// # Errors
    ///
    /// Fails if the database is unavailable.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the text may have been recorded.
    pub async fn record_label(
        postgres: &Postgres,
        label: Label,
        text: &str,
    ) -> Result<String, PostgresError> {
        let mut pool = PostgresPool::new(postgres, 1, "10s");
        // A statement must see what was committed while an earlier one waited for a lock.
        pool.on_begin("SET TRANSACTION ISOLATION LEVEL READ COMMITTED");
        let transaction = pool.begin().await?;

        // Only the first start needs a lock, and a database that accepts writes.
        if let Some(recorded) = read(&transaction, label).await? {
            return Ok(recorded);
        }

        let lock = "SELECT FROM greenroom_database FOR UPDATE";
        transaction.batch_execute(lock).await?;
        if let Some(recorded) = read(&transaction, label).await? {
            return Ok(recorded);
        }

        let name = format!("{}{text}", label.prefix());
        let insert = "INSERT INTO greenroom_owners VALUES ($1, 0, 0)";
        transaction
            .execute_typed(insert, &[(&name, Type::TEXT)])
            .await?;
        transaction.finish("COMMIT").await?;

        Ok(text.to_owned())
    }
}

async fn read(client: &Client, label: Label) -> Result<Option<String>, PostgresError> {
    let query =
        "SELECT substr(name, length($1) + 1) FROM greenroom_owners WHERE starts_with(name, $1)";
    let row = client
        .query_typed_opt(query, &[(&label.prefix(), Type::TEXT)])
        .await?;
    Ok(row.map(|row| row.try_get(0)).transpose()?)
}
