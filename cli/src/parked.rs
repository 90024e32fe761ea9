//! `greenroom parked`.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use clap::{Args, Subcommand, value_parser};
use greenroom::cluster::admin::Listing;
use greenroom::durable::ParkedMessage;
use reqwest::Method;
use serde_json::json;

use crate::client::{Client, Connection};
use crate::output::{Output, or_dash, table};

#[derive(Subcommand)]
pub(crate) enum Parked {
    /// List the parked messages and timers of the cluster
    List {
        /// The maximum number of messages, up to 1000
        #[arg(long, default_value_t = 100, value_name = "N")]
        #[arg(value_parser = value_parser!(u16).range(1..=1_000))]
        limit: u16,
    },
    /// Send parked messages again, with a new count of attempts
    Retry(Messages),
    /// Delete parked messages permanently; a timer is cancelled, even if it is periodic
    Discard(Messages),
}

#[derive(Args)]
pub(crate) struct Messages {
    /// The IDs of the messages, as listed
    #[arg(required = true, value_name = "ID")]
    ids: Vec<String>,
}

impl Parked {
    pub(crate) async fn run(self, connection: &Connection, output: &Output) -> Result<()> {
        let client = connection.client()?;
        let (Messages { ids }, action, done) = match self {
            Self::List { limit } => return list(&client, limit, output).await,
            Self::Retry(messages) => (messages, "retry", "retried"),
            Self::Discard(messages) => (messages, "discard", "discarded"),
        };
        // A failure does not stop the others, so that an interrupted command can be repeated.
        let mut changed = Vec::new();
        for id in &ids {
            let query = [("id", id.as_str()), ("action", action)];
            match client.send(Method::POST, &["parked"], &query).await {
                Ok(_) => changed.push(id),
                Err(error) => output.error(&error.context(format!("cannot {action} {id:?}"))),
            }
        }
        if !changed.is_empty() {
            let lines: Vec<_> = changed.iter().map(|id| format!("{done} {id:?}")).collect();
            let result = json!({ "ids": changed, "action": action });
            output.print(&result, || lines.join("\n"))?;
        }
        let (count, total) = (changed.len(), ids.len());
        ensure!(count == total, "{done} {count} of {total} messages");
        Ok(())
    }
}

async fn list(client: &Client, limit: u16, output: &Output) -> Result<()> {
    let limit = limit.to_string();
    let query = [("limit", limit.as_str())];
    let list: Listing<ParkedMessage> = client.call(Method::GET, &["parked"], &query).await?;
    list.warnings.iter().for_each(|text| output.warn(text));
    let header = ["ID", "TO", "TIMER", "AGE", "ATTEMPTS", "ERROR"];
    output.print(&list, || table(header, list.items.iter().map(row)))
}

#[allow(clippy::disallowed_methods, reason = "the command is never simulated")]
fn row(message: &ParkedMessage) -> [String; 6] {
    let parked_at = UNIX_EPOCH + Duration::from_millis(message.parked_at_ms);
    let age = SystemTime::now().duration_since(parked_at);
    [
        message.id.clone(),
        message.to.clone(),
        or_dash(message.timer.as_ref()),
        format!("{}s", age.unwrap_or_default().as_secs()),
        message.attempts.to_string(),
        message.error.clone(),
    ]
}
