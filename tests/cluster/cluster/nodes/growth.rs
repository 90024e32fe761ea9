//! A lone node grows to three voters with its data.

use std::time::Duration;

use greenroom::cluster::ClusterBuilder;
use greenroom::prelude::*;
use greenroom::unstable::cluster::ClusterBuilderExt;
use greenroom::unstable::journal::MemoryStorage;
use greenroom_support::wait::eventually;
use tokio::time::{sleep, timeout};

use crate::shop::{
    CounterCalls as _, Deployment, VOTERS, add, assert_contains, counters, start_in, stop,
    wait_until_ready,
};

const SECOND: Duration = Duration::from_secs(1);
const SHARDS: &str = "sharding.shard_count = 4";

fn alone(deployment: &mut Deployment, name: &str) -> ClusterBuilder {
    let disks = deployment.disks.entry(name.to_owned()).or_default();
    let [replicated, local] = [&disks.0, &disks.1].map(MemoryStorage::with_disk);
    let builder = Cluster::builder().node_name(name).toml(SHARDS);
    builder.storage(replicated, local)
}

async fn start_voter(deployment: &mut Deployment, name: &str, must_exist: bool) -> Cluster {
    let settings = format!("{SHARDS}\ncluster.must_exist = {must_exist}");
    start_in(
        deployment.system(),
        deployment.builder(name).toml(&settings),
    )
    .await
}

async fn failure(node: &Cluster) -> String {
    let failure = timeout(10 * SECOND, node.system().failed()).await;
    let failure = failure.expect("the node fails").to_string();
    drop(node.system().shutdown().await);
    failure
}

/// n1 is the voter that creates a new cluster, and n3 starts when two empty ones are a majority.
#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn data_and_timers_outlive_the_first_node_in_any_order_of_starts_slow() {
    for (first, must_exist) in [(0, true), (2, true), (2, false)] {
        let mut deployment = Deployment::default();
        let lone = start_in(deployment.system(), alone(&mut deployment, VOTERS[first])).await;
        let counter = counters(&lone).await.get("a");
        counter.add(1).await.unwrap();
        counter.add_after(20 * SECOND, 10).await.unwrap();
        stop(&lone).await;

        let mut nodes = Vec::new();
        for name in VOTERS {
            nodes.push(start_voter(&mut deployment, name, must_exist).await);
            sleep(2 * SECOND).await;
        }

        let mut hosts = Vec::new();
        for node in &nodes {
            hosts.push(counters(node).await);
        }

        wait_until_ready(&nodes).await;
        stop(&nodes.remove(first)).await;
        assert_eq!(add(&hosts[1], "a", 0).await, 1);

        eventually("the timer fires", async || {
            add(&hosts[1], "a", 0).await == 11
        })
        .await;

        let lone = start_in(deployment.system(), alone(&mut deployment, VOTERS[first])).await;
        assert_contains(&failure(&lone).await, &["`cluster.voters`", "n1, n2, n3"]);

        for node in &nodes {
            drop(node.system().shutdown().await);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn wrong_directory_is_an_error_that_a_restart_of_one_node_corrects() {
    let mut deployment = Deployment::default();
    let lone = start_in(deployment.system(), alone(&mut deployment, "n1")).await;
    add(&counters(&lone).await, "a", 1).await;
    stop(&lone).await;

    let data = deployment.disks.remove("n1").unwrap();
    let mut nodes = Vec::new();
    for name in VOTERS {
        nodes.push(start_voter(&mut deployment, name, true).await);
    }

    assert_contains(
        &failure(&nodes[0]).await,
        &["`cluster.must_exist`", "empty"],
    );

    deployment.disks.insert("n1".to_owned(), data);
    nodes[0] = start_voter(&mut deployment, "n1", true).await;
    assert_eq!(add(&counters(&nodes[0]).await, "a", 1).await, 2);

    wait_until_ready(&nodes).await;
}
