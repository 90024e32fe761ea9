//! `greenroom timers`.

use anyhow::Result;
use clap::Subcommand;
use reqwest::Method;
use serde_json::json;

use crate::client::Connection;
use crate::output::Output;

#[derive(Subcommand)]
pub(crate) enum Timers {
    /// Cancel all timers that call a method which the nodes do not have; cannot be undone
    Cancel {
        /// The name of the entity type
        #[arg(value_name = "TYPE")]
        entity_type: String,
        /// The name of the method, as `greenroom status` reports it
        method: String,
    },
}

impl Timers {
    pub(crate) async fn run(self, connection: &Connection, output: &Output) -> Result<()> {
        let client = connection.client()?;
        let Self::Cancel {
            entity_type,
            method,
        } = self;
        let query = [("type", entity_type.as_str()), ("method", method.as_str())];

        let mut total = 0;
        while let count @ 1.. = client
            .call::<usize>(Method::DELETE, &["timers"], &query)
            .await?
        {
            total += count;
        }

        output.print(&json!({ "cancelled": total }), || {
            format!("cancelled {total} timers for the method {method:?} of {entity_type:?}")
        })
    }
}
