//! `greenroom projections`.

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use greenroom::durable::ProjectionStatus;
use greenroom::unstable::admin::Listing;
use reqwest::Method;
use serde_json::json;

use crate::client::{Client, Connection};
use crate::output::{Output, or_dash, table};

#[derive(Subcommand)]
pub(crate) enum Projections {
    /// List the projections of the cluster with their progress
    List,
    /// Stop a projection, even across restarts, and wait until its handlers have returned
    Pause(Projection),
    /// Continue a paused projection with its read model as it is, or retry a failing one at once
    Resume(Projection),
    /// Start again from the first event or the stored states; pause and clear the read model first
    Rebuild(Projection),
    /// Forget a projection that no node runs, so that events are no longer kept for it
    Remove(Projection),
}

#[derive(Args)]
pub(crate) struct Projection {
    /// The name of the entity type
    #[arg(value_name = "TYPE")]
    entity_type: String,
    /// The name of the projection
    name: String,
}

impl Projections {
    pub(crate) async fn run(self, connection: &Connection, output: &Output) -> Result<()> {
        let client = connection.client()?;
        let (Projection { entity_type, name }, action, done) = match &self {
            Self::List => return list(&client, output).await,
            Self::Pause(projection) => (projection, "pause", "paused"),
            Self::Resume(projection) => (projection, "resume", "resumed"),
            Self::Rebuild(projection) => (projection, "rebuild", "started to rebuild"),
            Self::Remove(projection) => (projection, "remove", "removed"),
        };

        let query = [
            ("type", entity_type.as_str()),
            ("name", name.as_str()),
            ("action", action),
        ];
        let projection = format!("the projection {name:?} of {entity_type:?}");

        let spinner = output.progress("waiting for all shards".to_owned(), None);
        let response = client.send(Method::POST, &["projections"], &query).await;
        drop(spinner);
        response.with_context(|| format!("cannot {action} {projection}"))?;

        let result = json!({ "entity_type": entity_type, "name": name, "action": action });
        output.print(&result, || format!("{done} {projection}"))
    }
}

async fn list(client: &Client, output: &Output) -> Result<()> {
    let list: Listing<ProjectionStatus> = client.get(&["projections"]).await?;
    output.warn_all(&list.warnings);

    let header = [
        "TYPE",
        "NAME",
        "HANDLED",
        "REMAINING",
        "LAG",
        "PAUSED",
        "FAILING",
        "DELETED",
        "ERROR",
    ];

    output.print(&list, || table(header, list.items.iter().map(row)))
}

fn row(status: &ProjectionStatus) -> [String; 9] {
    let shards = |count: u32| or_dash((count > 0).then(|| format!("{count}/{}", status.shards)));
    let remaining = match status.scanning_shards {
        0 => status.remaining.to_string(),
        count => format!("{} (scanning {count}/{})", status.remaining, status.shards),
    };

    [
        status.entity_type.clone(),
        status.name.clone(),
        status.handled.to_string(),
        remaining,
        format!("{}s", status.lag_ms / 1_000),
        shards(status.paused_shards),
        shards(status.failing_shards),
        status.deleted.to_string(),
        or_dash(status.error.as_ref()),
    ]
}
