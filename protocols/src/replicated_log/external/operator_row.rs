//! How an operator's command finds a cluster on PostgreSQL alone, and publishes its key there.
//!
//! It needs the privileges with which a node registers. Nothing here creates or migrates a schema.

use std::time::Duration;

use tokio_postgres::types::Type;

use super::cluster_tables::{ClusterRows, ClusterTables, MemberRow, decode_rows};
use super::postgres::TIMEOUT;
use super::statements::Parameter;
use super::store::StoreError;
use crate::postgres_client::{Postgres, PostgresError, PostgresPool};

/// Any role can read the catalog.
const SCHEMAS_SQL: &str = "
    SELECT ARRAY(
        SELECT nspname::text FROM pg_catalog.pg_class
            JOIN pg_catalog.pg_namespace ON pg_namespace.oid = relnamespace
        WHERE relname = 'greenroom_database' ORDER BY nspname
    )";

const MEMBERS_SQL: &str = "
    SELECT NULL::text AS leader_of, * FROM greenroom_members WHERE NOT has_left";

const PUBLISH_SQL: &str = "
    WITH listed AS (UPDATE greenroom_cluster SET processes = processes || $1)
    INSERT INTO greenroom_members VALUES ($1, $2, $3, $4, '', $5, '', $6, 0, '{}', '{}', true)";

const RENEW_SQL: &str = "UPDATE greenroom_members SET version = version + 1 WHERE process = $1";

const WITHDRAW_SQL: &str = "DELETE FROM greenroom_members WHERE process = $1";

impl ClusterTables {
    /// Returns the schemas of the database that have the tables of a cluster. It has no time limit.
    ///
    /// # Errors
    ///
    /// Fails if the database is unavailable.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn schemas(postgres: &Postgres) -> Result<Vec<String>, PostgresError> {
        let pool = PostgresPool::new(postgres, 1, "10s");
        let row = pool.call(SCHEMAS_SQL, &[], Duration::ZERO).await?;
        Ok(row.try_get(0)?)
    }

    /// Returns the members that have not left. Some may have crashed.
    ///
    /// # Errors
    ///
    /// Fails if the database is unavailable.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn members(&self) -> Result<Vec<MemberRow>, StoreError> {
        let rows = self.shared.query(MEMBERS_SQL, &[], TIMEOUT).await?;
        let ClusterRows { members, .. } = decode_rows(&rows)?;
        Ok(members.into_values().collect())
    }

    /// Inserts the row of an [operator](MemberRow::is_operator). The nodes remove it like that of a
    /// member, unless it is [renewed](Self::renew_operator).
    ///
    /// # Errors
    ///
    /// Fails if the database is unavailable, or the role may not write to the tables.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the row may have been inserted.
    pub async fn publish_operator(&self, own: &MemberRow) -> Result<(), StoreError> {
        debug_assert!(own.is_operator(), "a member registers with a round");
        let generation = own.id.generation.number().cast_signed();
        let nonce = own.id.generation.nonce().cast_signed();
        let ttl_millis = own.ttl.as_millis() as i64;

        let parameters: [Parameter<'_>; _] = [
            (&own.process, Type::INT8),
            (&own.id.name(), Type::TEXT),
            (&generation, Type::INT8),
            (&nonce, Type::INT8),
            (&own.public_key, Type::BYTEA),
            (&ttl_millis, Type::INT8),
        ];
        let publish = self.shared.query(PUBLISH_SQL, &parameters, TIMEOUT);
        publish.await.map(drop)
    }

    /// Renews the row of the operator's `process`.
    ///
    /// # Errors
    ///
    /// Fails if the database is unavailable.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the row may have been renewed.
    pub async fn renew_operator(&self, process: i64) -> Result<(), StoreError> {
        self.change_operator(RENEW_SQL, process).await
    }

    /// Deletes the row of the operator's `process`.
    ///
    /// # Errors
    ///
    /// Fails if the database is unavailable.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the row may have been deleted.
    pub async fn withdraw_operator(&self, process: i64) -> Result<(), StoreError> {
        self.change_operator(WITHDRAW_SQL, process).await
    }

    async fn change_operator(&self, sql: &str, process: i64) -> Result<(), StoreError> {
        let parameters: [Parameter<'_>; _] = [(&process, Type::INT8)];
        self.shared.query(sql, &parameters, TIMEOUT).await.map(drop)
    }
}
