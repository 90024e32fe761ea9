//! The components, on voters and on nodes that join later.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use greenroom::prelude::*;
use greenroom_cluster::{Cluster, ClusterError, ClusterExt};
use greenroom_durable::saga::{SagaDefinition, SagaOutcome, StepError};
use greenroom_protocols::replicated_log::{
    KeyValue, KvCommand, MemberKind, ReplicatedLog, ReplicatedLogExt,
};
use greenroom_protocols::two_phase::{
    ParticipantKey, TableOperation, TableTransaction, TransactionalTable,
};
use greenroom_support::wait::eventually;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::shop::{
    Deployment, VOTERS, add, assert_contains, counters, start, stop, wait_until_ready,
};

async fn kv(cluster: &Cluster) -> ReplicatedLog<KeyValue> {
    cluster.log("kv").await.expect("start the log")
}

async fn kinds(log: &ReplicatedLog<KeyValue>) -> Vec<MemberKind> {
    let raft = log.raft_handle().expect("the embedded backend");
    let members = raft.status().await.expect("the replica runs").members;
    members.members().map(|(_, kind)| kind).collect()
}

async fn shard_count(cluster: &Cluster, node: &str) -> usize {
    let info = cluster.inspect().await;
    let owners = info.shards.values().flatten().flatten();
    owners.filter(|owner| *owner == node).count()
}

/// `a` sorts before the voters and starts with them, so it could create logs of its own.
#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn unlisted_nodes_join_as_learners_and_host_entities() {
    let mut deployment = Deployment::default();
    let mut nodes = deployment.start_all(&["a", "n1", "n2", "n3"]).await;
    let mut logs = join_all(nodes.iter().map(kv)).await;
    nodes.push(deployment.start("z").await);
    logs.push(kv(&nodes[4]).await);

    let counters = join_all(nodes.iter().map(counters)).await;
    wait_until_ready(&nodes).await;

    let learner = MemberKind::Learner;
    let voter = MemberKind::Voter;
    assert_eq!(
        kinds(&logs[4]).await,
        [learner, voter, voter, voter, learner]
    );

    let put = KvCommand::Put("tea".to_owned(), vec![3]);
    logs[0].propose(&put).await.unwrap().unwrap();
    assert!(logs[4].read(|kv| kv.get("tea").is_some()).await.unwrap());

    for node in ["a", "z"] {
        eventually("it has its share", async || {
            shard_count(&nodes[1], node).await > 40
        })
        .await;
    }

    for (round, counters) in (1..).zip(&counters) {
        for key in 0..20 {
            assert_eq!(add(counters, &key.to_string(), 1).await, round);
        }
    }

    // The learners do not count toward the quorum, and their entities move with their state.
    for node in [0, 4, 1] {
        stop(&nodes[node]).await;
    }

    for key in 0..20 {
        assert_eq!(add(&counters[2], &key.to_string(), 0).await, 5);
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn one_voter_grows_to_three() {
    let mut deployment = Deployment::default();
    let alone = start(deployment.builder("n2").voters([("n2", "n2:7000")])).await;
    assert_eq!(add(&counters(&alone).await, "tea", 3).await, 3);

    kv(&alone).await;

    let nodes = deployment.start_all(&["n1", "n3"]).await;
    let logs = join_all(nodes.iter().map(kv)).await;
    let counters = join_all(nodes.iter().map(counters)).await;
    wait_until_ready(&nodes).await;
    eventually("all vote", async || {
        kinds(&logs[0]).await == [MemberKind::Voter; 3]
    })
    .await;
    stop(&alone).await;
    assert_eq!(add(&counters[1], "tea", 1).await, 4);

    let restarted = deployment.start("n2").await;
    crate::shop::counters(&restarted).await;
    wait_until_ready(&[restarted]).await;
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn only_nodes_with_entities_and_weight_get_shards() {
    let mut deployment = Deployment::default();
    let mut nodes = deployment.start_all(&["n1", "n2"]).await;
    nodes.push(start(deployment.builder("n3").toml("sharding.weight = 0")).await);

    let _host = counters(&nodes[0]).await;
    let client = counters(&nodes[2]).await;
    assert_eq!(add(&client, "tea", 1).await, 1);

    sleep(Duration::from_secs(5)).await;
    assert_eq!(shard_count(&nodes[1], "n1").await, 256);
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn lock_excludes_other_nodes() {
    let nodes = Deployment::default()
        .start_all(&["n1", "n2", "n3", "n4"])
        .await;
    wait_until_ready(&nodes).await;

    // Only this node has asked for a lock so far, and the longest TTL does not overflow.
    let other = nodes[3].lock("another lock").await.unwrap();
    let is_held = AtomicBool::new(false);
    let take = async |node: &Cluster| {
        let lock = node.lock("report 2027/01").await.unwrap();
        let task = async |_| {
            assert!(
                !is_held.swap(true, Ordering::SeqCst),
                "the lock has two holders"
            );

            sleep(Duration::from_secs(1)).await;
            is_held.store(false, Ordering::SeqCst);
        };

        lock.run(Duration::from_secs(10), task).await.unwrap();
    };

    let all = other.run(Duration::from_hours(24), async |_| {
        join_all(nodes.iter().map(take)).await
    });
    timeout(Duration::from_secs(60), all)
        .await
        .unwrap()
        .unwrap();
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Deposit(pub(crate) i64);

impl TableOperation for Deposit {
    type Row = i64;

    fn execute(&self, table: &mut TableTransaction<'_, i64>) -> ActorResult {
        let cents = table.get("cents")?.unwrap_or_default() + self.0;
        Ok(table.put("cents", cents)?)
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn transactions_span_nodes_and_lost_coordinators_are_replaced() {
    // The last two names are too long for a coordinator, and differ only at the end.
    let long = ["1", "2"].map(|suffix| format!("shop.eu-central.example.internal-{suffix}"));
    let nodes = Deployment::default()
        .start_all(&["n1", "n2", "n3", &long[0], &long[1]])
        .await;
    let keys = ["n1", "south"].map(ParticipantKey::<Deposit>::from_static);
    let mut tables = Vec::new();
    for (key, node) in keys.iter().zip([&nodes[0], &nodes[4]]) {
        let table = Arc::new(TransactionalTable::new(
            node.journal("wallet").expect("the node has a name"),
        ));
        node.participant(key, Arc::clone(&table)).await.unwrap();
        tables.push(table);
    }

    wait_until_ready(&nodes).await;
    for node in [0, 3, 4, 3] {
        let coordinator = nodes[node].coordinator().await.unwrap();
        let transfer = coordinator.begin().enlist(&keys[0], &Deposit(-5));
        transfer
            .enlist(&keys[1], &Deposit(5))
            .commit()
            .await
            .unwrap();
    }

    sleep(Duration::from_secs(1)).await;
    assert_eq!(tables[0].rows().await["cents"], -20);
    assert_eq!(tables[1].rows().await["cents"], 20);
    assert_eq!(nodes[4].inspect().await.in_doubt["south"], 0);

    stop(&nodes[3]).await;
    let is_replaced = async || {
        sleep(Duration::from_secs(1)).await;
        let mut actors = nodes[..3]
            .iter()
            .flat_map(|node| node.system().inspect().actors);
        actors.any(|actor| actor.path.as_str().starts_with("/user/shop.eu-central"))
    };
    eventually("a voter runs a replacement", is_replaced).await;
}

pub(crate) fn order(is_bank_up: bool) -> SagaDefinition<u32> {
    let pay = move |_| async move {
        match is_bank_up {
            true => Ok(()),
            false => Err(StepError::Unknown("the bank is down".to_owned())),
        }
    };

    let order = SagaDefinition::builder("order").retriable("pay", [], pay);
    order.build().expect("a valid saga")
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn node_that_lost_its_replicas_rejoins_and_resumes_its_sagas() {
    let mut deployment = Deployment::default();
    let nodes = deployment.start_all(&VOTERS).await;
    assert_eq!(add(&counters(&nodes[0]).await, "tea", 3).await, 3);

    let orders = nodes[0].sagas("orders", order(false)).await.unwrap();
    orders.start("order-1", 7).await.unwrap();
    stop(&nodes[0]).await;
    deployment.disks["n1"].0.wipe();

    let node = deployment.start("n1").await;
    let orders = node.sagas("orders", order(true)).await.unwrap();
    let outcome = orders.outcome("order-1").await.unwrap();
    assert_eq!(outcome, Some(SagaOutcome::Completed));
    assert_eq!(add(&counters(&node).await, "tea", 1).await, 4);
}

#[tokio::test(start_paused = true)]
async fn invalid_and_duplicate_names_are_refused() {
    let node = start(
        Deployment::default()
            .builder("n1")
            .voters([("n1", "n1:7000")]),
    )
    .await;
    kv(&node).await;

    for (name, reason) in [
        ("kv", "already started it"),
        ("", "1 to 30 ASCII letters"),
        ("kv/control", "1 to 30 ASCII letters"),
        ("greenroom.events", "reserved"),
    ] {
        let error = node.log::<KeyValue>(name).await.unwrap_err();
        assert_contains(&error.to_string(), &[&format!("log {name:?}"), reason]);
    }

    // The refusal did not free the name, and other kinds of components can use it.
    node.log::<KeyValue>("kv").await.unwrap_err();
    node.sagas("kv", order(true)).await.unwrap();
    wait_until_ready(&[node]).await;
}

#[tokio::test(start_paused = true)]
async fn waiting_for_voters_can_be_cancelled_and_ends_at_shutdown() {
    let node = Deployment::default().start("n1").await;
    timeout(Duration::from_secs(1), node.log::<KeyValue>("kv"))
        .await
        .unwrap_err();

    let shutdown = async {
        sleep(Duration::from_secs(1)).await;
        stop(&node).await;
    };
    let waits = async { tokio::join!(node.log::<KeyValue>("kv"), node.coordinator(), shutdown) };
    let (log, coordinator, ()) = timeout(Duration::from_secs(60), waits).await.unwrap();
    assert!(matches!(log, Err(ClusterError::ShuttingDown)), "{log:?}");
    assert!(
        matches!(coordinator, Err(ClusterError::ShuttingDown)),
        "{coordinator:?}"
    );
}
