//! The name of the system that a schema belongs to, for any kind of cluster.
//!
//! It is a row of `greenroom_owners`. That table is in the schemas of all releases, and a node
//! whose role may only change rows could not add another one.

use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::cluster_tables::ClusterTables;
use crate::postgres_client::placement::Record;
use crate::postgres_client::{Postgres, PostgresError, PostgresPool};

/// The start of the row's name, which the name of the system follows.
const PREFIX: &str = "system ";

impl ClusterTables {
    /// The SQL condition for the row of `greenroom_owners` that names the system.
    pub const SYSTEM_ROW: &str = "name LIKE 'system %'";

    /// Returns the system that has [claimed](Self::claim_system) the schema, if any. It has no time
    /// limit.
    ///
    /// # Errors
    ///
    /// Fails if the database is unavailable.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn system(postgres: &Postgres) -> Result<Option<String>, PostgresError> {
        let transaction = PostgresPool::new(postgres, 1, "10s").begin().await?;
        if Record::find(&transaction).await?.is_none() {
            return Ok(None);
        }
        read(&transaction).await
    }

    /// Records `system` in an existing schema unless it has one, and returns the recorded one. It
    /// has no time limit.
    ///
    /// # Errors
    ///
    /// Fails if the database is unavailable.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the system may have been recorded.
    pub async fn claim_system(postgres: &Postgres, system: &str) -> Result<String, PostgresError> {
        let mut pool = PostgresPool::new(postgres, 1, "10s");
        // A statement must see what was committed while an earlier one waited for a lock.
        pool.on_begin("SET TRANSACTION ISOLATION LEVEL READ COMMITTED");
        let transaction = pool.begin().await?;

        // Only the first start needs a lock, and a database that accepts writes.
        if let Some(owner) = read(&transaction).await? {
            return Ok(owner);
        }

        let lock = "SELECT FROM greenroom_database FOR UPDATE";
        transaction.batch_execute(lock).await?;
        if let Some(owner) = read(&transaction).await? {
            return Ok(owner);
        }

        let name = format!("{PREFIX}{system}");
        let insert = "INSERT INTO greenroom_owners VALUES ($1, 0, 0)";
        transaction
            .execute_typed(insert, &[(&name, Type::TEXT)])
            .await?;
        transaction.finish("COMMIT").await?;

        Ok(system.to_owned())
    }
}

async fn read(client: &Client) -> Result<Option<String>, PostgresError> {
    let query = format!(
        "SELECT substr(name, {}) FROM greenroom_owners WHERE {}",
        PREFIX.len() + 1,
        ClusterTables::SYSTEM_ROW
    );
    let row = client.query_typed_opt(&query, &[]).await?;
    Ok(row.map(|row| row.try_get(0)).transpose()?)
}
