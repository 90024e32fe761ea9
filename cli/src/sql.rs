//! `greenroom sql`.

use anyhow::Result;
use clap::Subcommand;
use greenroom::unstable::admin::{inbox_sql, schema_sql};
use serde_json::json;

use crate::database::Database;
use crate::output::Output;

/// The cluster of nodes without `cluster.name`.
const DEFAULT_CLUSTER: &str = "greenroom";

#[derive(Subcommand)]
pub(crate) enum Sql {
    /// The schema of the cluster in --cluster [default: greenroom], before its first start
    Schema {
        /// The role of the nodes
        #[arg(long)]
        role: String,
    },
    /// The inbox, in the first schema of the migration's search path
    Inbox {
        /// The role of the nodes
        #[arg(long)]
        role: String,
        /// A role that may send any command to any entity [default: that of the nodes]
        #[arg(long = "sender", value_name = "ROLE")]
        senders: Vec<String>,
    },
}

impl Sql {
    pub(crate) fn run(self, database: &Database, output: &Output) -> Result<()> {
        let sql = match self {
            Self::Schema { role } => schema_sql(
                database.cluster.as_deref().unwrap_or(DEFAULT_CLUSTER),
                &role,
            )?,
            Self::Inbox { role, senders } if senders.is_empty() => {
                inbox_sql(&role, std::slice::from_ref(&role))
            }
            Self::Inbox { role, senders } => inbox_sql(&role, &senders),
        };
        output.print(&json!({ "sql": sql }), || sql.trim_end().to_owned())
    }
}
