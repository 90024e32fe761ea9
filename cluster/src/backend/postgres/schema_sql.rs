//! The SQL for a user's own migrations, after which no node needs `CREATE`.

use greenroom_durable::Inbox;
use greenroom_durable::postgres::Databases;
use greenroom_protocols::internal::private_schema_sql;

use super::database::{MAX_CLUSTER_NAME_LEN, schema};
use crate::error::ClusterError;

fn quote(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Returns the SQL that creates the schema of `cluster`, and lets the nodes use it as `role`.
///
/// # Errors
///
/// Returns [`ClusterError::Config`] if the name of the cluster is too long, or has a `$`.
pub fn schema_sql(cluster: &str, role: &str) -> Result<String, ClusterError> {
    if !(1..=MAX_CLUSTER_NAME_LEN).contains(&cluster.len()) || cluster.contains('$') {
        let reason = format!("use 1 to {MAX_CLUSTER_NAME_LEN} bytes without a `$`");
        return Err(ClusterError::config("cluster.name", reason));
    }

    let schema = quote(&schema(cluster));
    let role = quote(role);
    let create = private_schema_sql(&schema, &Databases::schema_sql());
    Ok(format!(
        "{create}
GRANT USAGE ON SCHEMA {schema} TO {role};
GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA {schema} TO {role};
GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA {schema} TO {role};
"
    ))
}

/// Returns the SQL that creates the inbox in the first schema of the search path. The nodes can
/// then take its rows as `role`, and the `senders` can add rows.
#[must_use]
pub fn inbox_sql(role: &str, senders: &[String]) -> String {
    let send = |sender: &String| {
        let sender = quote(sender);
        format!("GRANT EXECUTE ON FUNCTION greenroom_send(bytea) TO {sender};\n")
    };
    let senders: String = senders.iter().map(send).collect();
    let nodes = Inbox::grants_sql(&quote(role));
    format!("{}\n{nodes}{senders}", Inbox::SCHEMA_SQL)
}
