//! [`OwnerTable`]: records which cluster takes the rows of an inbox in PostgreSQL.
//!
//! # Design
//!
//! The owner is a row beside the inbox. So a dump of the application's database keeps it, a copy of
//! only the schema does not, and each statement of the relay can check it in its own snapshot.

use greenroom_protocols::postgres::{PostgresError, PostgresPool};
use tokio_postgres::types::Type;

use super::claimant::ClaimError;
use super::scope::Scope;

/// All names are quoted for SQL.
pub(super) struct OwnerTable<'a> {
    /// That of the inbox.
    schema: &'a str,
    /// With the schema.
    name: String,
}

impl<'a> OwnerTable<'a> {
    pub(super) fn new(schema: &'a str) -> Self {
        let name = format!("{schema}.greenroom_inbox_owner");
        Self { schema, name }
    }

    /// Makes a cluster the owner, unless there is one. Returns the scope in which it takes rows.
    pub(super) async fn claim(
        &self,
        pool: &PostgresPool,
        cluster_name: &str,
        data_id: &str,
    ) -> Result<Scope, ClaimError> {
        let found = self.find_or_insert(pool, cluster_name, data_id).await;
        let Found {
            owner_name,
            owner_id,
            own_name,
            own_id,
        } = found.map_err(|error| ClaimError::Database(error.into()))?;

        let Self { schema, name } = self;
        if owner_name != cluster_name || owner_id != data_id {
            // The log of batches goes by the name, because a backup can be older than the ID.
            let consequence = if owner_name == cluster_name {
                ", and take the rows that it keeps again as after a restore,"
            } else {
                ""
            };
            return Err(ClaimError::OtherOwner(format!(
                "the inbox in the schema {schema} belongs to the cluster {owner_name:?} with the \
                 data {owner_id:?}, but this is the cluster {cluster_name:?} with the data \
                 {data_id:?}; give this one an inbox in another database or `Postgres::schema`, or \
                 take the inbox away from its owner{consequence} with `UPDATE {name} SET \
                 (cluster_name, data_id) = ({own_name}, {own_id})`"
            )));
        }

        Ok(Scope {
            is_owner: format!(
                "EXISTS (SELECT FROM {name} WHERE (cluster_name, data_id) = ({own_name}, {own_id}))"
            ),
            cluster_name: own_name,
            ..Scope::unclaimed(&format!("{schema}."))
        })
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
        let select = format!(
            "SELECT cluster_name, data_id, quote_literal($1), quote_literal($2) FROM {name}"
        );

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
            own_name: row.try_get(2)?,
            own_id: row.try_get(3)?,
        })
    }
}

/// The row of an [`OwnerTable`].
struct Found {
    owner_name: String,
    owner_id: String,
    /// The name and the ID of the claimant, as SQL constants that the server has quoted.
    own_name: String,
    own_id: String,
}
