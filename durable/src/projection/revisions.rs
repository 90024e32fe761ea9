//! The table of the last revision of each entity that an exactly-once projection of states has had.
//!
//! The locks on the offsets of a shard also protect the rows of its entities.

use std::collections::BTreeMap;

use greenroom_protocols::postgres::{PostgresError, PostgresPool};
use tokio_postgres::Client;
use tokio_postgres::types::{ToSql, Type};

use crate::cursor::rounds::Part;
use crate::cursor::states::{revision_of, skip_if_handled};

/// The key is `bytea`, because `text` cannot have every character.
const SCHEMA_SQL: &str = "
    CREATE TABLE IF NOT EXISTS greenroom_projection_revisions (
        entity_type text, projection text, key bytea, generation bigint NOT NULL,
        revision bigint NOT NULL,
        PRIMARY KEY (entity_type, projection, key)
    )";

/// Each revision is committed with an offset that has a checksum.
const DELETE_ORPHANS: &str = "
    DELETE FROM greenroom_projection_revisions WHERE entity_type = $1 AND projection = $2
    AND NOT EXISTS (
        SELECT FROM greenroom_projection_offsets
            WHERE entity_type = $1 AND projection = $2 AND checksum <> 0
    )";

const SELECT_REVISIONS: &str = "
    SELECT key, generation, revision FROM greenroom_projection_revisions
        WHERE entity_type = $1 AND projection = $2 AND key = ANY ($3)";

const UPDATE_REVISIONS: &str = "
    INSERT INTO greenroom_projection_revisions SELECT $1, $2, * FROM unnest($3, $4, $5)
    ON CONFLICT (entity_type, projection, key) DO UPDATE SET
        generation = excluded.generation, revision = excluded.revision";

/// The rows of one projection.
#[derive(Clone, Copy)]
pub(super) struct Revisions<'a> {
    pub(super) entity_type: &'a str,
    pub(super) projection: &'a str,
}

impl Revisions<'_> {
    pub(super) async fn create_table(pool: &PostgresPool) -> Result<(), PostgresError> {
        pool.create_table("greenroom_projection_revisions", SCHEMA_SQL)
            .await
    }

    /// Deletes all rows if an operator has deleted the offsets, to use the name again.
    pub(super) async fn delete_orphans(self, client: &Client) -> Result<(), PostgresError> {
        let parameters: [(&(dyn ToSql + Sync), Type); 2] = [
            (&self.entity_type, Type::TEXT),
            (&self.projection, Type::TEXT),
        ];
        client.query_typed(DELETE_ORPHANS, &parameters).await?;
        Ok(())
    }

    /// Skips the states of `parts` that have taken effect since the last rebuild.
    pub(super) async fn skip_handled(
        self,
        client: &Client,
        parts: &mut [Part],
    ) -> Result<(), PostgresError> {
        let items = parts.iter().flat_map(|part| &part.items);
        let states = items.filter(|item| revision_of(item).is_some());
        let keys: Vec<_> = states.map(|item| item.entity.as_bytes()).collect();
        let parameters: [(&(dyn ToSql + Sync), Type); 3] = [
            (&self.entity_type, Type::TEXT),
            (&self.projection, Type::TEXT),
            (&keys, Type::BYTEA_ARRAY),
        ];
        let rows = client.query_typed(SELECT_REVISIONS, &parameters).await?;

        let mut handled = BTreeMap::new();
        for row in &rows {
            let column = |index: usize| row.try_get(index).map(i64::cast_unsigned);
            let key: &[u8] = row.try_get(0)?;
            handled.insert(key, (column(1)?, column(2)?));
        }

        for part in parts {
            for item in &mut part.items {
                if let Some(&(generation, revision)) = handled.get(item.entity.as_bytes())
                    && generation == part.generation
                {
                    skip_if_handled(item, revision);
                }
            }
        }
        Ok(())
    }

    /// Stores the revisions of the handled items of `parts`.
    pub(super) async fn update(self, client: &Client, parts: &[Part]) -> Result<(), PostgresError> {
        let mut keys = Vec::new();
        let mut generations = Vec::new();
        let mut revisions = Vec::new();
        for part in parts {
            for item in &part.items[..part.handled] {
                if let Some(revision) = revision_of(item) {
                    keys.push(item.entity.as_bytes());
                    generations.push(part.generation.cast_signed());
                    revisions.push(revision.cast_signed());
                }
            }
        }

        let parameters: [(&(dyn ToSql + Sync), Type); 5] = [
            (&self.entity_type, Type::TEXT),
            (&self.projection, Type::TEXT),
            (&keys, Type::BYTEA_ARRAY),
            (&generations, Type::INT8_ARRAY),
            (&revisions, Type::INT8_ARRAY),
        ];
        client.query_typed(UPDATE_REVISIONS, &parameters).await?;
        Ok(())
    }
}
