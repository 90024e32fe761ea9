//! Reports which roles can use an inbox in PostgreSQL.
//!
//! An existing inbox can still have the default privileges of its creation. They cannot be told
//! from explicit grants, so only the operator can revoke them.

use std::time::Duration;

use greenroom_protocols::postgres::{PostgresError, PostgresPool};
use greenroom_resilience::logging;
use tokio_postgres::types::Type;

/// Lists the privileges on the inbox in the schema `$1`, except those of the objects' owners and of
/// this role. A grantee is suspect if it is `PUBLIC`, or if it gets default privileges there.
const LIST: &str = "
    SELECT string_agg(format('%s: %s on %s', role, privileges, name), '; ' ORDER BY role, name),
        string_agg(DISTINCT role, ', ') FILTER (WHERE is_suspect)
    FROM (
        SELECT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END AS role, name,
            string_agg(DISTINCT privilege_type, ', ') AS privileges,
            grantee = 0 OR grantee IN (
                SELECT (aclexplode(defaclacl)).grantee FROM pg_catalog.pg_default_acl
                WHERE defaclnamespace IN (0, $1::regnamespace)
            ) AS is_suspect
        FROM (
            SELECT relname, relowner, relacl FROM pg_catalog.pg_class
            WHERE relnamespace = $1::regnamespace AND relname IN (
                'greenroom_inbox', 'greenroom_inbox_number_seq', 'greenroom_inbox_owner',
                'greenroom_inbox_taken', 'greenroom_inbox_log', 'greenroom_inbox_returned'
            )
            UNION ALL
            SELECT proname, proowner, coalesce(proacl, acldefault('f', proowner))
            FROM pg_catalog.pg_proc
            WHERE pronamespace = $1::regnamespace AND proname = 'greenroom_send'
        ) AS objects (name, owner, acl), aclexplode(acl)
        WHERE grantee NOT IN (owner, quote_ident(current_user)::regrole)
        GROUP BY grantee, name
    ) AS grants";

/// Logs the privileges of other roles on the inbox in `schema`, which is a quoted identifier.
pub(super) async fn report(pool: &PostgresPool, schema: &str) -> Result<(), PostgresError> {
    let row = pool
        .call(LIST, &[(&schema, Type::TEXT)], Duration::ZERO)
        .await?;
    let access: Option<&str> = row.try_get(0)?;
    let suspects: Option<&str> = row.try_get(1)?;

    match (access, suspects) {
        (None, _) => {}
        (Some(access), None) => logging::info!(schema, access, "other roles can use the inbox"),
        (Some(access), Some(roles)) => logging::warn!(
            schema,
            access,
            roles,
            "other roles can use the inbox, and `roles` may have got that by default; revoke what \
             they should not have, because a sender can give any command to any entity"
        ),
    }

    Ok(())
}
