//! [`Companions`]: the tables beside an inbox in PostgreSQL, which an earlier migration can lack.

use std::time::Duration;

use greenroom_protocols::postgres::{PostgresError, PostgresPool};
use tokio_postgres::types::Type;

/// See `Inbox::SCHEMA_SQL`.
pub(super) const SCHEMA_SQL: &str = include_str!("inbox.sql");

const ALL_FOUR: &str = "SELECT, INSERT, UPDATE, DELETE";

/// Each table, with the privileges that a node needs.
pub(super) const TABLES: [(&str, &str); 4] = [
    ("greenroom_inbox_owner", "SELECT, INSERT"),
    ("greenroom_inbox_log", ALL_FOUR),
    ("greenroom_inbox_taken", ALL_FOUR),
    ("greenroom_inbox_returned", ALL_FOUR),
];

/// The search path of each role can lead to another schema first, so this follows the inbox `$1`.
const LOCATE: &str = "
    SELECT relnamespace::regnamespace::text AS schema,
        quote_ident(current_user) AS role, relowner::regrole::text AS creator,
        has_schema_privilege(relnamespace, 'CREATE') AS may_create,
        ARRAY(
            SELECT name FROM unnest($2) AS name
            WHERE to_regclass(relnamespace::regnamespace::text || '.' || name) IS NULL
        ) AS missing,
        ARRAY(
            SELECT name FROM unnest($2, $3) AS needed (name, privileges),
                unnest(string_to_array(privileges, ', ')) AS privilege
            WHERE NOT has_table_privilege(
                to_regclass(relnamespace::regnamespace::text || '.' || name), privilege
            )
        ) AS denied,
        ARRAY(
            SELECT name FROM unnest($2 || relname::text) AS name
            WHERE row_security_active(to_regclass(relnamespace::regnamespace::text || '.' || name))
        ) AS hidden
    FROM pg_catalog.pg_class WHERE oid = $1::regclass";

/// All names are quoted for SQL.
pub(super) struct Companions {
    /// That of the inbox.
    pub(super) schema: String,
    /// The role of this node.
    role: String,
}

impl Companions {
    /// Finds the tables beside `inbox`, or creates them. Fails with the SQL to run if this role
    /// cannot create or use one.
    pub(super) async fn open(pool: &PostgresPool, inbox: &str) -> Result<Self, PostgresError> {
        let names = TABLES.map(|(name, _)| name).to_vec();
        let privileges = TABLES.map(|(_, privileges)| privileges).to_vec();
        let parameters = [
            (&inbox as _, Type::TEXT),
            (&names as _, Type::TEXT_ARRAY),
            (&privileges as _, Type::TEXT_ARRAY),
        ];
        let row = pool.call(LOCATE, &parameters, Duration::ZERO).await?;

        let tables = Self {
            schema: row.try_get("schema")?,
            role: row.try_get("role")?,
        };
        let missing: Vec<&str> = row.try_get("missing")?;
        let denied: Vec<&str> = row.try_get("denied")?;

        if !missing.is_empty() && !row.try_get::<_, bool>("may_create")? {
            return Err(PostgresError::Mismatch(format!(
                "the inbox in the schema {} lacks {}, which this role may not create; run the SQL \
                 in Inbox::SCHEMA_SQL again in a migration, which keeps all rows, and then `{}`",
                tables.schema,
                missing.join(", "),
                tables.grant_sql(&[&missing[..], &denied].concat())
            )));
        }
        if !denied.is_empty() {
            return Err(PostgresError::Mismatch(format!(
                "this role lacks privileges on the tables of the inbox; run `{}`",
                tables.grant_sql(&denied)
            )));
        }

        let hidden: Vec<&str> = row.try_get("hidden")?;
        if !hidden.is_empty() {
            return Err(PostgresError::Mismatch(format!(
                "row-level security could hide rows of {} from the role {}; disable it for those \
                 tables, which no other role can use without a grant, or give this one BYPASSRLS",
                hidden.join(", "),
                tables.role
            )));
        }

        for table in missing {
            tables.create(pool, table, row.try_get("creator")?).await?;
        }
        Ok(tables)
    }

    /// Creates `table` beside an inbox that the role `creator` has created. Only that role could
    /// run all of [`SCHEMA_SQL`] again.
    async fn create(
        &self,
        pool: &PostgresPool,
        table: &str,
        creator: &str,
    ) -> Result<(), PostgresError> {
        let name = format!("{}.{table}", self.schema);
        let create = format!("CREATE TABLE IF NOT EXISTS {name} ({})", columns_of(table));
        pool.create_table(&name, &create).await?;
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

    /// Returns the statements that give this node's role what it needs on the tables `names`.
    fn grant_sql(&self, names: &[&str]) -> String {
        let Self { schema, role } = self;
        let tables = TABLES.iter().filter(|(name, _)| names.contains(name));
        let grants: Vec<_> = tables
            .map(|(name, privileges)| format!("GRANT {privileges} ON {schema}.{name} TO {role}"))
            .collect();
        grants.join("; ")
    }
}

fn columns_of(table: &str) -> &'static str {
    let start = format!("CREATE TABLE IF NOT EXISTS {table} (");
    let rest = SCHEMA_SQL.split_once(&start);
    let columns = rest.and_then(|(_, rest)| rest.split_once(");"));
    columns.expect("inbox.sql creates the table").0
}
