//! What a page is told of a cluster, while it changes.

use std::future::ready;
use std::time::Duration;

use axum::body::to_bytes;
use axum::extract::Request;
use greenroom::System;
use greenroom::remote::NodeBuilder;
use greenroom::testkit::run_cluster;
use greenroom_protocols::entities::{Life, Shards, Table};
use greenroom_protocols::inspect::{ClusterInfo, Inspector};
use greenroom_protocols::journal::{Journals, MemoryStorage};
use greenroom_protocols::log::{Duty, Log};
use greenroom_protocols::membership::Membership;
use greenroom_protocols::saga::{Call, Plan, Sagas, Settings, StepError};
use greenroom_resilience::{Breaker, Pipeline};
use tokio::time::{sleep, timeout};
use tower::ServiceExt;

/// Longer than anything takes that is to be seen.
const WHILE: Duration = Duration::from_secs(30);

/// A saga whose first step can't be undone.
async fn stuck(system: &System, journals: &Journals) -> Sagas<u8> {
    let refused = |_: Call<u8>| ready(Err::<(), _>(StepError::Refused("full".to_owned())));
    let unknown = |_: Call<u8>| ready(Err::<(), _>(StepError::Unknown("closed".to_owned())));
    let plan = Plan::named("trips")
        .settings(Settings {
            undo: 1,
            ..Settings::default()
        })
        .compensatable("hotel", [], |_: Call<u8>| ready(Ok(())), unknown)
        .compensatable("flight", ["hotel"], refused, unknown);
    let plan = plan.build().expect("it can be");
    let sagas = Sagas::open(system, plan, journals.journal(2)).await;
    let sagas = sagas.expect("it is new");
    let run = timeout(WHILE, sagas.run("ann's", 1)).await;
    assert!(run.is_err(), "it has no end");
    sagas
}

async fn ann(system: &System, node: NodeBuilder) -> Inspector {
    let node = node.start(system).await.expect("a node starts");
    let membership = Membership::of(&node).address("ann").start(system).await;
    let journals = Journals::open(system, "journals", MemoryStorage::default()).await;
    let journals = journals.expect("it opens");
    let me = "ann".parse().expect("a name");
    let log: Log<Table<Life>> = Log::of(&node, "shards")
        .member(me, Duty::Voter, "ann")
        .start(system, journals.journal(1))
        .await
        .expect("it begins");
    let shards = Shards::of(&node, "shop").log(&log).start(system).await;
    let bank = Pipeline::builder("bank").circuit_breaker(Breaker::rate(0.5));
    Inspector::default()
        .membership(&membership.expect("it begins"))
        .log("shards", &log)
        .shards("shop", &shards.expect("it begins"))
        .sagas("trips", &stuck(system, &journals).await)
        .pipeline(&bank.build().expect("it can be"))
        .pipeline(&Pipeline::builder("mail").build().expect("it can be"))
}

/// What is told over HTTP.
async fn told(inspector: &Inspector) -> ClusterInfo {
    let request = Request::get("/cluster").body(axum::body::Body::empty());
    let answer = inspector.routes().oneshot(request.expect("a request"));
    let body = answer.await.expect("an answer").into_body();
    let body = to_bytes(body, usize::MAX).await.expect("a body");
    serde_json::from_slice(&body).expect("it has the form of what is found")
}

#[test]
fn a_page_is_told_who_is_there_who_leads_and_what_has_no_end() {
    run_cluster(1, async |cluster| {
        let start = async |system: System, node: NodeBuilder| (ann(&system, node).await, system);
        let (inspector, system) = cluster.start("ann", start).await;
        let start = async |system: System, node: NodeBuilder| {
            let node = node.start(&system).await.expect("a node starts");
            let membership = Membership::of(&node).address("bob").seeds(["ann"]);
            membership.start(&system).await.expect("it begins");
        };
        cluster.start("bob", start).await;
        sleep(WHILE).await;

        let info = told(&inspector).await;
        assert_eq!(info, inspector.look().await);
        let json = serde_json::to_value(&info).expect("it has a form");
        assert_eq!(
            json["members"],
            serde_json::json!({ "ann": "alive", "bob": "alive" })
        );
        assert_eq!(json["logs"]["shards"]["node"], "ann");
        let owners = &info.shards["shop"];
        assert!(owners.iter().all(|it| it.as_deref() == Some("ann")) && !owners.is_empty());
        let trips = serde_json::json!({ "in_flight": 1, "stuck": ["ann's"] });
        assert_eq!(json["sagas"]["trips"], trips);
        assert_eq!(json["breakers"], serde_json::json!({ "bank": "closed" }));
        assert_eq!(json["silent"], serde_json::json!([]));

        cluster.kill("bob");
        let mut was_suspected = false;
        while let Some(state) = inspector.look().await.members.get("bob") {
            was_suspected |= state == "suspect";
            sleep(Duration::from_millis(100)).await;
        }
        assert!(was_suspected, "a member is suspected before it is gone");

        system.shutdown().await.expect("all end in time");
        let info = told(&inspector).await;
        assert_eq!(info.silent, ["members", "logs.shards", "sagas.trips"]);
        assert!(info.members.is_empty() && info.logs.is_empty() && info.sagas.is_empty());
    });
}
