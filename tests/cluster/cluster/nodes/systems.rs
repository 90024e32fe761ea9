//! Two services on the embedded Raft that both leave `cluster.name` unset.

use std::fs;
use std::io::Cursor;

use futures::FutureExt;
use greenroom::System;
use greenroom_cluster::backup::{self, Store};
use greenroom_cluster::{Cluster, ClusterBuilder};
use tempfile::TempDir;

use crate::shop::{Deployment, add, assert_contains, counters, refusal, start, start_in, stop};

const REMEDIES: [&str; 2] = [
    "`cluster.name = \"greenroom\"`",
    "another name and another `node.data_dir`",
];

async fn visit(system: &str, builder: ClusterBuilder) -> u64 {
    let node = start_in(System::new(system), builder).await;
    let count = add(&counters(&node).await, "visits", 1).await;
    stop(&node).await;
    count
}

/// Checks that the system `shop` cannot start with `builder`.
async fn assert_owned_by_forum(builder: ClusterBuilder) {
    let error = refusal(builder).await;
    assert_contains(&error, &["the system \"forum\", not to \"shop\""]);
    assert_contains(&error, &REMEDIES);
}

#[tokio::test(start_paused = true)]
async fn storage_belongs_to_the_first_system_without_a_cluster_name() {
    let mut deployment = Deployment::default();
    let mut node = || {
        let builder = deployment.builder("n1").voters([("n1", "n1:7000")]);
        builder.toml("sharding.shard_count = 4")
    };

    // A system that sets the default name becomes the owner too.
    assert_eq!(visit("forum", node().cluster_name("greenroom")).await, 1);
    assert_owned_by_forum(node()).await;

    assert_eq!(visit("forum", node()).await, 2);
    assert_owned_by_forum(node()).await;
    assert_owned_by_forum(node().cluster_id(1)).await;

    let variable = [("GREENROOM__CLUSTER__NAME", "greenroom")];
    assert_eq!(visit("shop", node().env(variable)).await, 3);
    let line = "cluster.name = 'greenroom'";
    assert_eq!(visit("shop", node().toml(line)).await, 4);
    assert_eq!(visit("forum", node()).await, 5);
}

#[tokio::test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn either_store_and_its_backup_keep_the_owner_and_an_import_has_none() {
    let dir = TempDir::new().unwrap();
    let path = |name: &str| dir.path().join(name);
    let node = |name: &str| Cluster::builder().data_dir(path(name));

    let running = start_in(System::new("forum"), node("old")).await;
    add(&counters(&running).await, "visits", 1).await;
    for (store, name) in [(Store::Replicated, "logs"), (Store::Local, "journals")] {
        let mut bytes = Vec::new();
        running.backup(store, &mut bytes).await.unwrap();

        let node_name = "local".parse().unwrap();
        let restored = backup::restore(Cursor::new(bytes), path(name), &node_name, 1).await;
        restored.unwrap();
        assert_owned_by_forum(node(name).cluster_id(1)).await;
    }
    stop(&running).await;
    assert_eq!(visit("forum", node("logs").cluster_id(1)).await, 2);

    let exported = node("old").export(path("export"), Vec::new(), |_| {}).await;
    assert_eq!(exported.unwrap().left_behind, [""; 0]);
    let imported = || node("new").cluster_id(1);
    imported().import(path("export"), |_| {}).await.unwrap();
    assert_eq!(visit("shop", imported()).await, 2);

    fs::remove_dir_all(path("old/replicated")).unwrap();
    assert_owned_by_forum(node("old")).await;
}

#[tokio::test(start_paused = true)]
async fn voters_of_different_systems_connect_only_if_one_has_a_cluster_name() {
    let mut deployment = Deployment::default();
    let shop = start(deployment.builder("n1")).await;
    let forum = start_in(System::new("forum"), deployment.builder("n2")).await;

    for (node, address) in [(&shop, "n2:7000"), (&forum, "n1:7000")] {
        let error = node.node().connect(address).await.unwrap_err().to_string();
        assert_contains(&error, &["\"shop\"", "\"forum\""]);
        assert_contains(&error, &REMEDIES);
    }

    // A node of another system with the same name is no duplicate, so neither has to stop.
    deployment.disks.remove("n1");
    let namesake = deployment.builder("n1").listen("other:7000");
    let namesake = start_in(System::new("forum"), namesake).await;
    let error = namesake.node().connect("n1:7000").await.unwrap_err();
    assert_contains(&error.to_string(), &REMEDIES);
    assert!(namesake.system().failed().now_or_never().is_none());
    stop(&namesake).await;
    stop(&forum).await;

    // Its handshake is that of an earlier release.
    let named = deployment.builder("n3").cluster_name("greenroom");
    let named = start_in(System::new("forum"), named).await;
    named.node().connect("n1:7000").await.unwrap();
    shop.node().connect("n3:7000").await.unwrap();
}
