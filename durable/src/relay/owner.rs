//! [`OwnerTable`]: records which cluster takes the rows of an inbox in PostgreSQL.
//!
//! # Design
//!
//! The owner is a row beside the inbox. So a dump of the application's database keeps it, a copy of
//! only the schema does not, and each statement of the relay can check it in its own snapshot.

use std::time::Duration;

use greenroom::Failure;
use greenroom_protocols::postgres::{PostgresError, PostgresPool};
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;

use super::claimant::ClaimError;

/// The same as in `inbox.sql`, which only the owner of the function can run again.
const COLUMNS: &str = "cluster_name text NOT NULL, data_id text NOT NULL,
    is_only_row boolean PRIMARY KEY DEFAULT true CHECK (is_only_row)";

/// The search path of each role can lead to another schema first, so this follows the inbox `$1`.
const LOCATE: &str = "
    SELECT schema, schema || '.greenroom_inbox_owner' AS name,
        quote_ident(current_user) AS role, relowner::regrole::text AS creator,
        to_regclass(schema || '.greenroom_inbox_owner') IS NOT NULL AS exists,
        has_schema_privilege(relnamespace, 'CREATE') AS may_create
    FROM pg_catalog.pg_class, LATERAL (SELECT relnamespace::regnamespace::text) AS it (schema)
    WHERE oid = $1::regclass";

/// All names are quoted for SQL.
pub(super) struct OwnerTable {
    /// That of the inbox.
    pub(super) schema: String,
    /// With the schema.
    name: String,
    /// The role of this node.
    role: String,
}

impl OwnerTable {
    /// Finds the table beside `inbox`, or creates it.
    pub(super) async fn open(pool: &PostgresPool, inbox: &str) -> Result<Self, PostgresError> {
        let row = pool
            .call(LOCATE, &[(&inbox, Type::TEXT)], Duration::ZERO)
            .await?;
        let table = Self {
            schema: row.try_get("schema")?,
            name: row.try_get("name")?,
            role: row.try_get("role")?,
        };

        if row.try_get("exists")? {
            return Ok(table);
        }

        // Without an owner, any other cluster could take rows too.
        if !row.try_get::<_, bool>("may_create")? {
            return Err(PostgresError::Mismatch(format!(
                "the inbox lacks the table {}, which this role may not create; run the SQL in \
                 Inbox::SCHEMA_SQL again in a migration, which keeps all rows, and then `{}`",
                table.name,
                table.grant_sql()
            )));
        }

        table.create(pool, row.try_get("creator")?).await?;
        Ok(table)
    }

    /// Creates the table beside an inbox that the role `creator` has created.
    async fn create(&self, pool: &PostgresPool, creator: &str) -> Result<(), PostgresError> {
        let name = &self.name;
        let create = format!("CREATE TABLE IF NOT EXISTS {name} ({COLUMNS})");
        pool.create_table(name, &create).await?;
        if creator == self.role {
            return Ok(());
        }

        // That role must still be able to dump its database. Concurrent grants would conflict.
        let grant = format!(
            "SELECT pg_advisory_xact_lock(hashtext('greenroom'));
            GRANT ALL ON {name} TO {creator} WITH GRANT OPTION; COMMIT"
        );
        pool.begin().await?.finish(&grant).await
    }

    /// Returns the statement that gives this node's role what it needs.
    fn grant_sql(&self) -> String {
        format!("GRANT SELECT, INSERT ON {} TO {}", self.name, self.role)
    }

    /// Makes a cluster the owner, unless there is one. Returns the SQL condition that holds for as
    /// long as it may take rows.
    pub(super) async fn claim(
        &self,
        pool: &PostgresPool,
        cluster_name: &str,
        data_id: &str,
    ) -> Result<String, ClaimError> {
        let found = self.find_or_insert(pool, cluster_name, data_id).await;
        let found = found.map_err(|error| ClaimError::Database(self.explain(error)))?;

        let Self { name, .. } = self;
        let Found {
            owner_name,
            owner_id,
            own_values,
        } = found;
        if owner_name != cluster_name || owner_id != data_id {
            return Err(ClaimError::OtherOwner(format!(
                "the inbox in the schema {} belongs to the cluster {owner_name:?} with the data \
                 {owner_id:?}, but this is the cluster {cluster_name:?} with the data {data_id:?}; \
                 give this one an inbox in another database or `Postgres::schema`, or take the \
                 inbox away from its owner with `UPDATE {name} SET (cluster_name, data_id) = \
                 ({own_values})`",
                self.schema
            )));
        }

        Ok(format!(
            "EXISTS (SELECT FROM {name} WHERE (cluster_name, data_id) = ({own_values}))"
        ))
    }

    async fn find_or_insert(
        &self,
        pool: &PostgresPool,
        cluster_name: &str,
        data_id: &str,
    ) -> Result<Found, PostgresError> {
        let name = &self.name;
        let parameters = [
            (&cluster_name as _, Type::TEXT),
            (&data_id as _, Type::TEXT),
        ];
        let select = format!("SELECT cluster_name, data_id, format('%L, %L', $1, $2) FROM {name}");

        let transaction = pool.begin().await?;
        let row = match transaction.query_typed_opt(&select, &parameters).await? {
            Some(row) => row,
            None => {
                // Of two clusters that get here at once, the second waits and then reads the first.
                let insert = format!("INSERT INTO {name} VALUES ($1, $2) ON CONFLICT DO NOTHING");
                transaction.execute_typed(&insert, &parameters).await?;
                transaction.query_typed_one(&select, &parameters).await?
            }
        };
        transaction.finish("COMMIT").await?;

        Ok(Found {
            owner_name: row.try_get(0)?,
            owner_id: row.try_get(1)?,
            own_values: row.try_get(2)?,
        })
    }

    fn explain(&self, error: PostgresError) -> Failure {
        let code = error.client_error().and_then(|error| error.code());
        if code != Some(&SqlState::INSUFFICIENT_PRIVILEGE) {
            return error.into();
        }

        Failure::message(format!(
            "cannot check which cluster owns the inbox: {error}; run `{}`",
            self.grant_sql()
        ))
    }
}

/// The row of an [`OwnerTable`].
struct Found {
    owner_name: String,
    owner_id: String,
    /// The name and the ID of the claimant, as SQL constants that the server has quoted.
    own_values: String,
}
