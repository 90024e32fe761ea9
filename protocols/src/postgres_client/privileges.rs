//! Creates objects that only their owner can use.
//!
//! # Design
//!
//! PostgreSQL lets every role call a new function, and `ALTER DEFAULT PRIVILEGES` can open each new
//! table to a role such as Supabase's `anon`. Once committed, such a privilege looks like any other
//! `GRANT`. So it is revoked in the creating transaction, and never later.

use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::PostgresError;

/// All schemas, and the relations and functions with our prefix. An event trigger can create others
/// in the same transaction.
const OBJECTS: &str = "
    SELECT tableoid || '/' || oid AS id, xmin AS written_by, nspowner AS owner, nspacl AS acl,
        'SCHEMA ' || oid::regnamespace::text AS name
    FROM pg_catalog.pg_namespace
    UNION ALL
    SELECT tableoid || '/' || oid, xmin, relowner, relacl, 'TABLE ' || oid::regclass::text
    FROM pg_catalog.pg_class WHERE starts_with(relname, 'greenroom_')
    UNION ALL
    SELECT tableoid || '/' || oid, xmin, proowner, coalesce(proacl, acldefault('f', proowner)),
        'ROUTINE ' || oid::regprocedure::text
    FROM pg_catalog.pg_proc WHERE starts_with(proname, 'greenroom_')";

/// Returns the query for the statements that revoke the privileges on all but the `existing`
/// objects.
fn revocations(existing: &str) -> String {
    // `written_by` excludes what another transaction has created meanwhile.
    format!(
        "SELECT DISTINCT format('REVOKE ALL ON %s FROM %s', name,
            CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END)
        FROM ({OBJECTS}) AS objects, aclexplode(acl)
        WHERE id <> ALL ({existing}) AND written_by = pg_current_xact_id()::xid
            AND grantee <> owner"
    )
}

/// Returns one statement that creates the quoted `schema`, and runs `sql` in it as
/// `create_private` does. It restores the search path, which a user's migration may still need.
///
/// # Panics
///
/// Panics if `schema` has a `$`, which could end the statement.
#[must_use]
pub fn private_schema_sql(schema: &str, sql: &str) -> String {
    assert!(!schema.contains('$'), "the caller has checked the name");
    let revocations = revocations("existing");
    format!(
        "DO $create$
DECLARE
    existing text[] := ARRAY(SELECT id FROM ({OBJECTS}) AS objects);
    previous_path text := current_setting('search_path');
    statement text;
BEGIN
    IF to_regnamespace($name${schema}$name$) IS NULL THEN
        CREATE SCHEMA {schema};
    END IF;
    SET LOCAL search_path = {schema};

    EXECUTE $objects$
{sql}
    $objects$;

    -- Drops the default privileges of the new objects.
    FOR statement IN {revocations}
    LOOP
        EXECUTE statement;
    END LOOP;
    PERFORM set_config('search_path', previous_path, true);
END $create$;
"
    )
}

/// Runs `sql`, and revokes all privileges of other roles on the objects that it has created. Those
/// that it has only replaced or altered keep theirs.
///
/// `transaction` must be at READ COMMITTED, and `sql` must not create anything in a subtransaction.
pub(super) async fn create_private(transaction: &Client, sql: &str) -> Result<(), PostgresError> {
    let list = format!("SELECT array_agg(id) FROM ({OBJECTS}) AS objects");
    let existing: Vec<String> = transaction.query_typed_one(&list, &[]).await?.try_get(0)?;

    transaction.batch_execute(sql).await?;

    let find = revocations("$1");
    let rows = transaction
        .query_typed(&find, &[(&existing, Type::TEXT_ARRAY)])
        .await?;

    let revokes = rows.iter().map(|row| row.try_get(0));
    let revokes: Vec<&str> = revokes.collect::<Result<_, _>>()?;
    Ok(transaction.batch_execute(&revokes.join("; ")).await?)
}
