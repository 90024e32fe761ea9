//! The events of an entity, and the actors that wait for each other.

use std::time::Duration;

use greenroom::prelude::*;
use greenroom_harness::assert_contains;
use greenroom_support::wait::eventually;
use serde_json::json;

use crate::in_process;

struct Log;

#[entity(name = "logs", state = u8, event = (u64, String))]
impl Log {
    fn apply(_: &mut u8, _: &(u64, String)) {}

    #[message]
    fn append(&self, count: u64, ctx: &mut EntityContext<Self>) {
        for number in 1..=count {
            ctx.persist((number, "tea".to_owned()));
        }
    }

    /// Waits for the next of `keys`, which does the same.
    #[message]
    async fn relay(&self, keys: Vec<String>, ctx: &mut EntityContext<Self>) {
        let next = ctx.entity::<Self>(&keys[0]).relay(keys[1..].to_vec());
        drop(next.timeout(Duration::from_secs(60)).await);
    }
}

#[tokio::test]
async fn history_and_cycles_are_shown_by_a_node_that_does_not_know_the_type() {
    let [first, second] = in_process::start_two(|builder| builder).await;
    let cli = in_process::cli(&first);
    let logs = second.durable(|_| Log).await.unwrap();
    for count in [1, 50, 51, 1_000] {
        logs.get(&format!("a/{count}&"))
            .append(count)
            .await
            .unwrap();

        let history = cli.json(&format!("history logs a/{count}&")).await;
        let events = history["events"].as_array().unwrap();
        assert_eq!(
            (&history["last"], events.len() as u64),
            (&json!(count), count.min(50))
        );
        assert_eq!(
            events.last().unwrap()["event"]["value"],
            json!([count, "tea"])
        );
    }

    let page = cli.ok("history logs a/1000& --after 7").await;
    assert_contains(&page, &[r#"[8,"tea"]"#, r#"[57,"tea"]"#, "the number 1000"]);
    assert_contains(&cli.ok("history logs nobody").await, &["no stored events"]);

    cli.fails("history lugs a", &["no entity type \"lugs\""])
        .await;

    let keys = ["bob", "ann"].map(String::from).to_vec();
    let relay = logs.get("ann").relay(keys).timeout(Duration::from_secs(60));
    tokio::spawn(relay.into_future());

    let cycle = "cycle of asks: /user/logs/ann -> /user/logs/bob -> /user/logs/ann";
    eventually("the cycle is shown", async || {
        cli.ok("actors n2").await.contains(cycle)
    })
    .await;

    assert!(cli.ok("actors n2").await.contains("Command ("));

    let actors = cli.json("actors n2").await;
    let mut rates = actors["actors"]
        .as_array()
        .unwrap()
        .iter()
        .map(|point| &point["per_second"]);
    assert!(rates.any(|rate| rate.as_u64() > Some(0)), "{actors}");
}
