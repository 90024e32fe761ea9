//! `greenroom actors`.

use anyhow::Result;
use clap::Args;
use reqwest::Method;
use serde::Deserialize;
use serde_json::Value;

use crate::client::{Connection, on_node};
use crate::output::{Output, or_dash, table};

#[derive(Args)]
pub(crate) struct Actors {
    /// The node [default: the endpoint]
    node: Option<String>,
    /// Omit actors that are more than this many levels below the root
    #[arg(long, value_name = "LEVELS")]
    max_depth: Option<u32>,
    /// List only this many children of each actor
    #[arg(long, value_name = "COUNT")]
    max_children: Option<u32>,
}

#[derive(Deserialize)]
struct ActorList {
    count: usize,
    actors: Vec<ActorRow>,
    dead_letters: Vec<(String, u64)>,
}

#[derive(Deserialize)]
struct ActorRow {
    path: String,
    state: String,
    queued: usize,
    handled: u64,
    restarts: u32,
    waits_for: Option<String>,
}

impl Actors {
    pub(crate) async fn run(self, connection: &Connection, output: &Output) -> Result<()> {
        let [depth, children] =
            [self.max_depth, self.max_children].map(|limit| limit.unwrap_or(u32::MAX).to_string());
        let query = [("max_depth", &*depth), ("max_children", &*children)];
        let (client, path) = (
            connection.client()?,
            on_node(self.node.as_deref(), "actors"),
        );
        let json: Value = client.call(Method::GET, &path, &query).await?;
        let list = ActorList::deserialize(&json)?;
        output.print(&json, || {
            let mut summary = format!("{} of {} actors", list.actors.len(), list.count);
            for (reason, count) in list.dead_letters {
                summary += &format!("\ndead letters ({reason}): {count}");
            }
            let rows = list.actors.into_iter().map(|actor| {
                [
                    actor.path,
                    actor.state,
                    actor.queued.to_string(),
                    actor.handled.to_string(),
                    actor.restarts.to_string(),
                    or_dash(actor.waits_for),
                ]
            });
            let header = [
                "ACTOR",
                "STATE",
                "QUEUED",
                "HANDLED",
                "RESTARTS",
                "WAITS FOR",
            ];
            format!("{}\n\n{summary}", table(header, rows))
        })
    }
}
