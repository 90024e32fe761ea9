//! `greenroom entity`.

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use greenroom::unstable::admin::EntityDetails;
use reqwest::Method;
use serde_json::json;

use crate::client::Connection;
use crate::output::{Output, printable};

#[derive(Subcommand)]
pub(crate) enum Entity {
    /// Print the state, the timers, the tasks and what the entity waits for, as JSON
    Show(Address),
    /// Compute the state again from all events, and replace the snapshot
    Rebuild(Address),
    /// Delete an entity that cannot be loaded, with its events and timers; cannot be undone
    Delete {
        #[command(flatten)]
        address: Address,
        /// Delete it even if it can be loaded
        #[arg(long)]
        force: bool,
    },
}

#[derive(Args)]
pub(crate) struct Address {
    /// The name of the entity type
    #[arg(value_name = "TYPE")]
    entity_type: String,
    /// The key of the entity
    key: String,
}

impl Entity {
    pub(crate) async fn run(self, connection: &Connection, output: &Output) -> Result<()> {
        let client = connection.client()?;
        let (Self::Show(address) | Self::Rebuild(address) | Self::Delete { address, .. }) = &self;
        let Address { entity_type, key } = address;
        let mut query = vec![("type", entity_type.as_str()), ("key", key.as_str())];

        let (method, path, action, done) = match self {
            Self::Show(_) => {
                let details: EntityDetails = client.call(Method::GET, &["entity"], &query).await?;
                let info = &details.info;
                if let Some(error) = &info.error {
                    output.warn(&format!("showing only what is stored: {error}"));
                }

                if info.is_truncated {
                    output.warn("the entity may have more timers, tasks or waits than are shown");
                }

                return Output::JSON.print(&details, String::new);
            }
            Self::Rebuild(_) => (
                Method::POST,
                &["entity", "rebuild"][..],
                "rebuild",
                "rebuilt",
            ),
            Self::Delete { force, .. } => {
                if force {
                    query.push(("force", "true"));
                }
                (Method::DELETE, &["entity"][..], "delete", "deleted")
            }
        };

        let entity = printable(&format!("{entity_type}/{key}"));
        let spinner = output.progress(format!("waiting for {entity}"), None);
        let response = client.send(method, path, &query).await;
        drop(spinner);
        response.with_context(|| format!("cannot {action} {entity}"))?;

        let result = json!({ "entity_type": entity_type, "key": key, "action": action });
        output.print(&result, || format!("{done} {entity}"))
    }
}
