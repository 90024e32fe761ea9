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

/// Runs `sql`, and revokes all privileges of other roles on the objects that it has created. Those
/// that it has only replaced or altered keep theirs.
///
/// `transaction` must be at READ COMMITTED, and `sql` must not create anything in a subtransaction.
pub(super) async fn create_private(transaction: &Client, sql: &str) -> Result<(), PostgresError> {
    let list = format!("SELECT array_agg(id) FROM ({OBJECTS}) AS objects");
    let existing: Vec<String> = transaction.query_typed_one(&list, &[]).await?.try_get(0)?;

    transaction.batch_execute(sql).await?;

    // `written_by` excludes what another transaction has created meanwhile.
    let find = format!(
        "SELECT DISTINCT format('REVOKE ALL ON %s FROM %s', name,
            CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END)
        FROM ({OBJECTS}) AS objects, aclexplode(acl)
        WHERE id <> ALL ($1) AND written_by = pg_current_xact_id()::xid AND grantee <> owner"
    );
    let rows = transaction
        .query_typed(&find, &[(&existing, Type::TEXT_ARRAY)])
        .await?;

    let revokes = rows.iter().map(|row| row.try_get(0));
    let revokes: Vec<&str> = revokes.collect::<Result<_, _>>()?;
    Ok(transaction.batch_execute(&revokes.join("; ")).await?)
}
