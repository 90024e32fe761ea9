//! `greenroom actors`.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use reqwest::Method;
use serde::Deserialize;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::client::{Connection, on_node};
use crate::output::{Output, or_dash, printable, table};

/// The time over which the message rates are measured.
const RATE_WINDOW: Duration = Duration::from_millis(500);

#[derive(Args)]
pub(crate) struct Actors {
    /// The node [default: the endpoint]
    node: Option<String>,
    /// Omit actors that are more than this many levels below the root
    #[arg(long, value_name = "LEVELS")]
    max_depth: Option<u32>,
    /// List only this many children of each actor: those that are stuck, restart or handle the most
    #[arg(long, value_name = "COUNT", default_value_t = 100)]
    max_children: u32,
}

#[derive(Deserialize)]
struct ActorList {
    count: usize,
    actors: Vec<ActorRow>,
    cycles: Vec<Vec<String>>,
    dead_letters: Vec<(String, u64)>,
}

#[derive(Deserialize)]
struct ActorRow {
    id: u64,
    path: String,
    state: String,
    is_handling: bool,
    queued: usize,
    per_second: Option<u64>,
    handled: u64,
    restarts: u32,
    waits_for: Option<String>,
    handler: Option<String>,
    handler_age_ms: Option<f64>,
    /// A node of an earlier release does not send it.
    #[serde(default)]
    is_internal: bool,
}

impl Actors {
    pub(crate) async fn run(self, connection: &Connection, output: &Output) -> Result<()> {
        let depth = self.max_depth.unwrap_or(u32::MAX).to_string();
        let children = self.max_children.to_string();
        let query = [("max_depth", &*depth), ("max_children", &*children)];
        let client = connection.client()?;
        let path = on_node(self.node.as_deref(), "actors");

        let earlier: ActorList = client.call(Method::GET, &path, &query).await?;
        let started = Instant::now();
        sleep(RATE_WINDOW).await;

        let mut json: Value = client.call(Method::GET, &path, &query).await?;
        add_rates(&mut json, &earlier, started.elapsed());

        let list = ActorList::deserialize(&json)?;
        output.print(&json, || show(list))
    }
}

/// Adds `per_second` to those actors in `list` that were listed `elapsed` ago.
fn add_rates(list: &mut Value, earlier: &ActorList, elapsed: Duration) {
    let earlier: BTreeMap<_, _> = earlier
        .actors
        .iter()
        .map(|actor| (actor.id, actor.handled))
        .collect();

    for actor in list["actors"].as_array_mut().into_iter().flatten() {
        let rate = handled_since(actor, &earlier)
            .map(|count| (count as f64 / elapsed.as_secs_f64()).round() as u64);
        actor["per_second"] = rate.into();
    }
}

/// Returns how many messages `actor` has handled since the `earlier` counts, which are keyed by ID.
fn handled_since(actor: &Value, earlier: &BTreeMap<u64, u64>) -> Option<u64> {
    let before = earlier.get(&actor["id"].as_u64()?)?;
    actor["handled"].as_u64()?.checked_sub(*before)
}

fn show(list: ActorList) -> String {
    let mut summary = format!("{} of {} actors", list.actors.len(), list.count);
    for (reason, count) in list.dead_letters {
        summary += &format!("\ndead letters ({reason}): {count}");
    }

    for mut cycle in list.cycles {
        cycle.extend(cycle.first().cloned());
        summary += &format!("\ncycle of asks: {}", printable(&cycle.join(" -> ")));
    }

    let (internal, of_user): (Vec<_>, Vec<_>) =
        list.actors.into_iter().partition(|actor| actor.is_internal);

    let mut text = actor_table("ACTOR", of_user);
    if !internal.is_empty() {
        text += &format!("\n\n{}", actor_table("GREENROOM'S OWN", internal));
    }

    format!("{text}\n\n{summary}")
}

fn actor_table(heading: &str, actors: Vec<ActorRow>) -> String {
    let rows = actors.into_iter().map(|actor| {
        let state = if actor.is_handling && actor.state == "running" {
            "handling".to_owned()
        } else {
            actor.state
        };
        let handler = actor.handler.zip(actor.handler_age_ms);
        let handler = handler.map(|(name, age_ms)| format!("{name} ({:.1} s)", age_ms / 1e3));

        [
            actor.path,
            state,
            actor.queued.to_string(),
            or_dash(actor.per_second),
            actor.handled.to_string(),
            actor.restarts.to_string(),
            or_dash(actor.waits_for),
            or_dash(handler),
        ]
    });

    let header = [
        heading,
        "STATE",
        "QUEUED",
        "PER SECOND",
        "HANDLED",
        "RESTARTS",
        "WAITS FOR",
        "HANDLER",
    ];

    table(header, rows)
}
