//! Listing, pausing, resuming, rebuilding and removing projections.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use greenroom::durable::{Change, FeedItem, Projection, ProjectionStatus};
use greenroom::prelude::*;
use greenroom_harness::{Cli, DEADLINE, assert_contains};
use greenroom_support::wait::eventually;

use crate::in_process;

struct Panel;

#[entity(name = "panels", state = u64, event = u64)]
impl Panel {
    fn apply(bits: &mut u64, bit: &u64) {
        *bits |= bit;
    }

    #[message]
    fn light(&self, bit: u64, ctx: &mut EntityContext<Self>) {
        ctx.persist(bit);
    }
}

/// The union of all events, which a repeated item does not change.
#[derive(Default)]
struct ReadModel {
    is_open: AtomicBool,
    bits: AtomicU64,
}

impl ReadModel {
    fn handle(&self, item: &FeedItem<Panel>) -> ActorResult {
        if !self.is_open.load(Ordering::Relaxed) {
            return Err(Failure::message("the read model is closed\x1b[2J"));
        }

        if let Change::Event(bit) = item.change {
            self.bits.fetch_or(bit, Ordering::Relaxed);
        }
        Ok(())
    }
}

async fn list(cli: &Cli) -> Vec<ProjectionStatus> {
    let items = cli.json("projections list").await["items"].take();
    serde_json::from_value(items).expect("projections")
}

/// Waits until the columns `HANDLED`, `REMAINING` and `PAUSED` of the only row are as `expected`.
async fn wait_for_row(cli: &Cli, expected: [&str; 3]) {
    eventually(&format!("the row has {expected:?}"), async || {
        let table = cli.ok("projections list").await;
        let row = table.lines().nth(1).unwrap_or_default();
        let cells: Vec<_> = row.split_whitespace().collect();
        matches!(cells[..], ["panels", "lit", handled, remaining, _, paused, ..]
            if [handled, remaining, paused] == expected)
    })
    .await;
}

#[tokio::test]
async fn a_projection_is_controlled_through_a_node_without_entities() {
    let nodes = in_process::start_two(|builder| builder.toml("[sharding]\nshard_count = 4"));
    let [first, second] = nodes.await;
    let cli = in_process::cli(&first);
    let model = Arc::<ReadModel>::default();
    let panels = second.durable(|_| Panel).await.unwrap();
    panels.get("a").light(1).timeout(DEADLINE).await.unwrap();
    assert!(list(&cli).await.is_empty());

    cli.fails("projections pause panels lit", &["has no projection"])
        .await;

    let shared = Arc::clone(&model);
    let handler = move |item: FeedItem<Panel>| ready(shared.handle(&item));
    let projection = Projection::at_least_once("lit", handler);
    second.project(projection).await.unwrap();

    let is_failing = async || {
        list(&cli)
            .await
            .iter()
            .any(|projection| projection.failing_shards == 1)
    };
    eventually("the projection fails", is_failing).await;
    let table = cli.ok("projections list").await;
    assert_contains(&table, &["1/4", "panels/a", "is closed\\u{1b}"]);

    cli.fails("projections remove panels lit", &["still runs"])
        .await;
    model.is_open.store(true, Ordering::Relaxed);
    wait_for_row(&cli, ["1", "0", "-"]).await;

    cli.ok("projections pause panels lit").await;
    panels.get("b").light(2).timeout(DEADLINE).await.unwrap();
    wait_for_row(&cli, ["1", "1", "4/4"]).await;
    assert_eq!(model.bits.load(Ordering::Relaxed), 1);

    cli.ok("projections resume panels lit").await;
    wait_for_row(&cli, ["2", "0", "-"]).await;

    cli.ok("projections pause panels lit").await;
    assert_eq!(model.bits.swap(0, Ordering::Relaxed), 3);

    cli.ok("projections rebuild panels lit").await;
    wait_for_row(&cli, ["2", "0", "-"]).await;
    assert_eq!(model.bits.load(Ordering::Relaxed), 3);

    // The shards move to a node that does not run the projection.
    first.durable(|_| Panel).await.unwrap();
    second.system().shutdown().await.unwrap();
    assert_eq!(list(&cli).await.len(), 1);

    cli.ok("projections remove panels lit").await;
    assert!(list(&cli).await.is_empty());
}
