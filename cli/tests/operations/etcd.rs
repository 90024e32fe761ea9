//! The procedures for restoring etcd or PostgreSQL.

use greenroom_harness::http::send;
use greenroom_harness::{Cli, Rig, assert_contains};
use greenroom_support::wait::eventually;
use greenroom_support::{etcd, postgres};
use rustix::process::Signal;

use crate::dump::Dump;
use crate::recovery::{assert_risen, force_new_cluster, lose_disk, tokens};

const NODES: [&str; 2] = ["n1", "n2"];

/// Waits until `node` exits by itself, with an error that has all `parts`.
async fn fails(rig: &mut Rig, node: &str, parts: &[&str]) {
    // This signal has no effect on a running process.
    assert!(!rig.stop(node, Signal::CONT).await, "{node} exited with 0");
    let log = rig.log(node);
    assert_contains(log.rsplit_once("Error: ").expect("an error").1, parts);
}

async fn put(rig: &Rig, value: &'static str) {
    let url = format!("http://{}/kv/a", rig.nodes["n1"].http);
    let is_stored = async || send(rig.client.put(&url).body(value)).await.0 == 200;
    eventually("the value is stored", is_stored).await;
}

/// Sets a timer that does not fire during the test.
async fn set_timer(rig: &Rig, counter: &str) {
    let address = rig.nodes["n1"].http;
    let url = format!("http://{address}/counters/{counter}/timer?seconds=86400");
    let is_set = async || send(rig.client.put(&url)).await.0 == 200;
    eventually("the timer is set", is_set).await;
}

/// Cancels the timer of `counter`, and returns whether it existed.
async fn cancel_timer(rig: &Rig, counter: &str) -> bool {
    let url = format!("http://{}/counters/{counter}/timer", rig.nodes["n1"].http);
    let (status, body) = send(rig.client.delete(url)).await;
    assert_eq!(status, 200, "{body}");
    body == "true"
}

/// Dumps PostgreSQL, writes more, and restores the dump, but not the logs, with the cluster `id`.
async fn dump_and_restore_postgres(rig: &mut Rig, id: u8) {
    assert_eq!(rig.increment("n1", "b", "dumped").await, 1);

    set_timer(rig, "dumped").await;
    let dump = Dump::take(&rig.settings["postgres.url"]).await;
    assert_eq!(rig.increment("n1", "b", "lost").await, 2);
    assert_eq!(rig.increment("n2", "b", "also lost").await, 3);
    assert!(cancel_timer(rig, "dumped").await);

    set_timer(rig, "lost").await;
    put(rig, "kept").await;
    let before = tokens(rig, "n1").await;

    for node in NODES.into_iter().rev() {
        assert!(rig.stop(node, Signal::TERM).await);
    }

    dump.restore().await;
    if !rig.settings.contains_key("etcd.endpoints") {
        Cli::default().ok(&force_new_cluster(rig, "n1", id)).await;
        lose_disk(rig, "n2");
    }

    rig.settings.insert("cluster.id", id.to_string());
    rig.start(&NODES).await;

    // The counter has the value and the idempotency keys of the dump.
    assert_eq!(rig.increment("n2", "b", "restored").await, 2);
    assert_eq!(rig.increment("n1", "b", "dumped").await, 1);
    assert_eq!(rig.increment("n1", "b", "lost").await, 3);

    // Timers are stored with their entities, so they are those of the dump too.
    assert!(cancel_timer(rig, "dumped").await);
    assert!(!cancel_timer(rig, "lost").await);
    assert_eq!(rig.get("n2", "/kv/a").await, (200, "kept".to_owned()));

    let after = tokens(rig, "n1").await;
    assert_risen(&before, &after);
    assert!(
        after.iter().all(|token| token >> 36 == u64::from(id)),
        "{after:?}"
    );
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn postgres_is_restored_with_the_embedded_raft() {
    let postgres = postgres::Server::start_with_options("-c fsync=off").unwrap();
    let mut rig = Rig::new(NODES.len(), 1);
    rig.settings
        .insert("postgres.url", postgres.connection_string());
    rig.start(&NODES).await;
    dump_and_restore_postgres(&mut rig, 1).await;
}

#[tokio::test]
#[ignore = "requires etcd and PostgreSQL"]
async fn etcd_and_postgres_are_restored_with_new_cluster_ids_and_running_nodes_detect_a_restore() {
    let etcd = etcd::Server::start();
    let postgres = postgres::Server::start_with_options("-c fsync=off").unwrap();
    let mut rig = Rig::new(NODES.len(), 0);
    rig.settings.extend([
        ("etcd.endpoints", etcd.url().to_owned()),
        ("postgres.url", postgres.connection_string()),
    ]);
    rig.start(&NODES).await;

    let snapshot = rig.dir.path().join("snapshot");
    let save = || etcd.etcdctl(&["snapshot", "save", snapshot.to_str().unwrap()]);
    put(&rig, "saved").await;
    save();
    put(&rig, "lost").await;
    assert_eq!(rig.increment("n1", "a", "before").await, 1);

    let before = tokens(&rig, "n2").await;

    for node in NODES {
        assert!(rig.stop(node, Signal::TERM).await);
    }

    etcd.restore(&snapshot);
    rig.settings.insert("cluster.id", "1".to_owned());
    rig.start(&NODES).await;

    let after = tokens(&rig, "n2").await;
    assert_risen(&before, &after);
    assert!(after.iter().all(|token| token >> 36 == 1), "{after:?}");
    assert_eq!(rig.get("n2", "/kv/a").await, (200, "saved".to_owned()));

    // PostgreSQL has kept the events, and accepts the counter's new owner.
    assert_eq!(rig.increment("n2", "a", "after").await, 2);

    dump_and_restore_postgres(&mut rig, 2).await;

    // The operator forgets to stop the nodes. The writes add more revisions than the nodes can add
    // to the restored etcd before both have noticed.
    save();
    for _ in 0..30 {
        put(&rig, "lost").await;
    }

    assert_eq!(rig.get("n2", "/kv/a").await, (200, "lost".to_owned()));
    etcd.restore(&snapshot);

    let parts = ["etcd is at revision", "higher cluster ID"];
    for node in NODES {
        fails(&mut rig, node, &parts).await;
    }

    rig.spawn("n1");
    fails(&mut rig, "n1", &["`cluster.id`", "an ID above 2"]).await;
}
