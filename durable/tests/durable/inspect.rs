//! The `/cluster` endpoint while the cluster changes.

use std::cell::Cell;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use axum::body::to_bytes;
use axum::extract::Request;
use greenroom::System;
use greenroom::remote::NodeBuilder;
use greenroom::testkit::{for_seeds, run_cluster};
use greenroom_durable::EntityRuntime;
use greenroom_durable::inspect::{ClusterInfo, Inspector};
use greenroom_durable::saga::{
    SagaConfig, SagaDefinition, Sagas, SagasExt, StepConfig, StepContext, StepError,
};
use greenroom_protocols::journal::{JournalStore, MemoryStorage};
use greenroom_protocols::membership::Membership;
use greenroom_protocols::replicated_log::{MemberKind, ReplicatedLog, ReplicatedLogExt};
use greenroom_protocols::sharding::{MemberId, ShardMap, Sharding};
use greenroom_resilience::{CircuitBreakerConfig, Pipeline};
use greenroom_support::effort;
use tokio::time::{sleep, timeout};
use tower::ServiceExt;

use crate::bank::{Bank, NORTH, SOUTH};
use crate::test_store::MemoryStore;

/// Long enough for every state that the test checks to be reached.
const SETTLE_TIME: Duration = Duration::from_secs(30);

/// Starts a saga that gets stuck because the compensation of its first step fails.
async fn start_stuck_saga(system: &System, sharding: &Sharding) -> Sagas<u8> {
    let refused = |_: StepContext<u8>| ready(Err::<(), _>(StepError::Refused("full".to_owned())));
    let unknown = |_: StepContext<u8>| ready(Err::<(), _>(StepError::Unknown("closed".to_owned())));
    let definition = SagaDefinition::builder("trips")
        .config(SagaConfig::default().steps(StepConfig::default().max_compensation_attempts(1)))
        .compensatable("hotel", [], |_: StepContext<u8>| ready(Ok(())), unknown)
        .compensatable("flight", ["hotel"], refused, unknown);

    let definition = definition.build().expect("the definition is valid");
    let runtime = EntityRuntime::new(system, sharding, Arc::new(MemoryStore::default()));
    let sagas = Sagas::open(&runtime, "trips", definition).await;
    let sagas = sagas.expect("the sagas open");
    let run = timeout(SETTLE_TIME, sagas.run("ann's", 1)).await;
    assert!(run.is_err(), "the saga should be stuck");

    sagas
}

async fn start_inspected_node(system: &System, node: NodeBuilder) -> Inspector {
    let node = node.start(system).await.expect("the node starts");
    let membership = Membership::builder(&node)
        .advertise_address("ann")
        .start(system)
        .await;

    let store = JournalStore::open(system, "journals", MemoryStorage::default()).await;
    let store = store.expect("the store opens");
    let name = "ann".parse().expect("valid name");
    let log: ReplicatedLog<ShardMap<MemberId>> = ReplicatedLog::builder(&node, "shards")
        .initial_member(name, MemberKind::Voter, "ann")
        .start(system, store.journal(1))
        .await
        .expect("the log starts");
    let sharding = Sharding::builder(&node, "shop")
        .coordinator_log(&log)
        .start(system)
        .await;

    let sharding = sharding.expect("sharding starts");
    let trips = start_stuck_saga(system, &sharding).await;
    let sharding = crate::idle::host_idle(sharding).await;
    let bank = Pipeline::builder("bank").circuit_breaker(CircuitBreakerConfig::failure_rate(0.5));
    Inspector::default()
        .membership(&membership.expect("membership starts"))
        .log("shards", &log)
        .sharding("shop", &sharding.expect("the name is free"))
        .sagas("trips", &trips)
        .pipeline(&bank.build().expect("the pipeline is valid"))
        .pipeline(
            &Pipeline::builder("mail")
                .build()
                .expect("the pipeline is valid"),
        )
}

/// Requests `GET /cluster` and parses the response.
async fn get_cluster_info(inspector: &Inspector) -> ClusterInfo {
    let request = Request::get("/cluster").body(axum::body::Body::empty());
    let response = inspector
        .routes()
        .oneshot(request.expect("the request is valid"));
    let body = response.await.expect("routing is infallible").into_body();
    let body = to_bytes(body, usize::MAX)
        .await
        .expect("the body is readable");
    serde_json::from_slice(&body).expect("the body is a `ClusterInfo` in JSON")
}

#[test]
fn cluster_endpoint_reports_members_leaders_and_stuck_sagas() {
    run_cluster(1, async |cluster| {
        let start = async |system: System, node: NodeBuilder| {
            (start_inspected_node(&system, node).await, system)
        };
        let (inspector, system) = cluster.start("ann", start).await;
        let start = async |system: System, node: NodeBuilder| {
            let node = node.start(&system).await.expect("the node starts");
            let membership = Membership::builder(&node)
                .advertise_address("bob")
                .seeds(["ann"]);
            membership.start(&system).await.expect("membership starts");
        };

        cluster.start("bob", start).await;
        sleep(SETTLE_TIME).await;

        let info = get_cluster_info(&inspector).await;
        let json = serde_json::to_value(&info).expect("`ClusterInfo` serializes");

        // The descriptions of samples are not serialized.
        assert_eq!(
            json,
            serde_json::json!(inspector.snapshot().await.redacted())
        );
        assert_eq!(
            json["members"],
            serde_json::json!({ "ann": "alive", "bob": "alive" })
        );
        assert_eq!(json["logs"]["shards"]["node"], "ann");

        let owners = &info.shards["idle"];
        assert!(owners.iter().all(|owner| owner.as_deref() == Some("ann")) && !owners.is_empty());

        let trips = serde_json::json!({
            "in_flight": 1, "stuck": ["*"], "completed": 0, "compensated": 0, "throttled": 0,
            "failed_attempts": 2,
            "waiting": 0, "admission": { "limit": 16, "queued": 0, "refused": 0 }
        });
        assert_eq!(json["sagas"]["trips"], trips);
        assert_eq!(json["breakers"], serde_json::json!({ "bank": "closed" }));
        assert_eq!(json["unresponsive"], serde_json::json!([]));

        cluster.kill("bob");
        let mut was_suspected = false;
        while let Some(state) = inspector.snapshot().await.members.get("bob") {
            was_suspected |= state == "suspect";
            sleep(Duration::from_millis(100)).await;
        }

        assert!(
            was_suspected,
            "bob should be suspected before it is removed"
        );

        system.shutdown().await.expect("shutdown succeeds");
        let info = get_cluster_info(&inspector).await;

        let stopped = [
            "members",
            "logs.shards",
            "entities.greenroom.sagas.trips",
            "sagas.trips",
        ];
        assert_eq!(info.unresponsive, stopped);
        assert!(info.members.is_empty() && info.logs.is_empty() && info.sagas.is_empty());
    });
}

#[test]
fn participant_reports_in_doubt_until_the_coordinator_returns() {
    let in_doubt_runs = Cell::new(0);
    for_seeds(effort::seeds(0..20), |seed| {
        run_cluster(1, async |cluster| {
            let bank = Bank::start(cluster).await;
            bank.deposit(&NORTH, "ann", 100).await;
            bank.deposit(&SOUTH, "bob", 100).await;

            let transfer = bank.transfer("ann", "bob", 30);
            let result = timeout(Duration::from_millis(seed), transfer).await;
            cluster.kill("bank");
            sleep(Duration::from_secs(20)).await;

            let north = bank.participant("north");
            let in_doubt = north.in_doubt().await.expect("the participant is running");
            let info = Inspector::default()
                .participant("north", &north)
                .snapshot()
                .await;
            assert_eq!(info.in_doubt["north"], in_doubt.len());

            if let [transaction] = &in_doubt[..] {
                assert!(result.is_err(), "{result:?}");
                assert_eq!(
                    (&transaction.id.coordinator[..5], &transaction.locks[..]),
                    ("bank.", &["ann".to_owned()][..])
                );
                assert!(
                    transaction.age > Duration::from_secs(19),
                    "{:?}",
                    transaction.age
                );

                in_doubt_runs.set(in_doubt_runs.get() + 1);
            }

            cluster.restart("bank").await;
            for name in ["north", "south"] {
                bank.participant(name)
                    .wait_idle()
                    .await
                    .expect("the participant is running");
            }

            let sums = (
                bank.total_balance("north").await,
                bank.total_balance("south").await,
            );
            assert!([(100, 100), (70, 130)].contains(&sums), "{sums:?}");
        });
    });

    if effort::IS_FULL {
        assert!(
            in_doubt_runs.get() > 2,
            "only {} runs left a transaction in doubt",
            in_doubt_runs.get()
        );
    }
}
