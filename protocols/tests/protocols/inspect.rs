//! What a page is told of a cluster, while it changes.

use std::future::ready;
use std::time::Duration;

use axum::body::to_bytes;
use axum::extract::Request;
use greenroom::System;
use greenroom::remote::NodeBuilder;
use greenroom::testkit::run_cluster;
use greenroom_protocols::inspect::{ClusterInfo, Inspector};
use greenroom_protocols::journal::{JournalStore, MemoryStorage};
use greenroom_protocols::membership::Membership;
use greenroom_protocols::replicated_log::{MemberKind, ReplicatedLog};
use greenroom_protocols::saga::{Orchestrator, SagaConfig, SagaDefinition, StepContext, StepError};
use greenroom_protocols::sharding::{MemberId, ShardMap, Sharding};
use greenroom_resilience::{CircuitBreakerConfig, Pipeline};
use tokio::time::{sleep, timeout};
use tower::ServiceExt;

/// Longer than anything takes that is to be seen.
const SETTLE_TIME: Duration = Duration::from_secs(30);

/// A saga whose first step can't be undone.
async fn start_stuck_saga(system: &System, store: &JournalStore) -> Orchestrator<u8> {
    let refused = |_: StepContext<u8>| ready(Err::<(), _>(StepError::Refused("full".to_owned())));
    let unknown = |_: StepContext<u8>| ready(Err::<(), _>(StepError::Unknown("closed".to_owned())));
    let definition = SagaDefinition::builder("trips")
        .config(SagaConfig {
            max_compensation_attempts: 1,
            ..SagaConfig::default()
        })
        .compensatable("hotel", [], |_: StepContext<u8>| ready(Ok(())), unknown)
        .compensatable("flight", ["hotel"], refused, unknown);
    let definition = definition.build().expect("it can be");
    let orchestrator = Orchestrator::open(system, definition, store.journal(2)).await;
    let orchestrator = orchestrator.expect("it is new");
    let run = timeout(SETTLE_TIME, orchestrator.run("ann's", 1)).await;
    assert!(run.is_err(), "it has no end");
    orchestrator
}

async fn start_inspected_node(system: &System, node: NodeBuilder) -> Inspector {
    let node = node.start(system).await.expect("a node starts");
    let membership = Membership::builder(&node)
        .advertise_address("ann")
        .start(system)
        .await;
    let store = JournalStore::open(system, "journals", MemoryStorage::default()).await;
    let store = store.expect("it opens");
    let name = "ann".parse().expect("a name");
    let log: ReplicatedLog<ShardMap<MemberId>> = ReplicatedLog::builder(&node, "shards")
        .initial_member(name, MemberKind::Voter, "ann")
        .start(system, store.journal(1))
        .await
        .expect("it begins");
    let sharding = Sharding::builder(&node, "shop")
        .coordinator_log(&log)
        .start(system)
        .await;
    let bank = Pipeline::builder("bank").circuit_breaker(CircuitBreakerConfig::failure_rate(0.5));
    Inspector::default()
        .membership(&membership.expect("it begins"))
        .log("shards", &log)
        .sharding("shop", &sharding.expect("it begins"))
        .sagas("trips", &start_stuck_saga(system, &store).await)
        .pipeline(&bank.build().expect("it can be"))
        .pipeline(&Pipeline::builder("mail").build().expect("it can be"))
}

/// What is told over HTTP.
async fn get_cluster_info(inspector: &Inspector) -> ClusterInfo {
    let request = Request::get("/cluster").body(axum::body::Body::empty());
    let response = inspector.routes().oneshot(request.expect("a request"));
    let body = response.await.expect("an answer").into_body();
    let body = to_bytes(body, usize::MAX).await.expect("a body");
    serde_json::from_slice(&body).expect("it has the form of what is found")
}

#[test]
fn cluster_endpoint_reports_members_leaders_and_stuck_sagas() {
    run_cluster(1, async |cluster| {
        let start = async |system: System, node: NodeBuilder| {
            (start_inspected_node(&system, node).await, system)
        };
        let (inspector, system) = cluster.start("ann", start).await;
        let start = async |system: System, node: NodeBuilder| {
            let node = node.start(&system).await.expect("a node starts");
            let membership = Membership::builder(&node)
                .advertise_address("bob")
                .seeds(["ann"]);
            membership.start(&system).await.expect("it begins");
        };
        cluster.start("bob", start).await;
        sleep(SETTLE_TIME).await;

        let info = get_cluster_info(&inspector).await;
        assert_eq!(info, inspector.snapshot().await);
        let json = serde_json::to_value(&info).expect("it has a form");
        assert_eq!(
            json["members"],
            serde_json::json!({ "ann": "alive", "bob": "alive" })
        );
        assert_eq!(json["logs"]["shards"]["node"], "ann");
        let owners = &info.shards["shop"];
        assert!(owners.iter().all(|owner| owner.as_deref() == Some("ann")) && !owners.is_empty());
        let trips = serde_json::json!({ "in_flight": 1, "stuck": ["ann's"] });
        assert_eq!(json["sagas"]["trips"], trips);
        assert_eq!(json["breakers"], serde_json::json!({ "bank": "closed" }));
        assert_eq!(json["unresponsive"], serde_json::json!([]));

        cluster.kill("bob");
        let mut was_suspected = false;
        while let Some(state) = inspector.snapshot().await.members.get("bob") {
            was_suspected |= state == "suspect";
            sleep(Duration::from_millis(100)).await;
        }
        assert!(was_suspected, "a member is suspected before it is gone");

        system.shutdown().await.expect("all end in time");
        let info = get_cluster_info(&inspector).await;
        assert_eq!(info.unresponsive, ["members", "logs.shards", "sagas.trips"]);
        assert!(info.members.is_empty() && info.logs.is_empty() && info.sagas.is_empty());
    });
}
