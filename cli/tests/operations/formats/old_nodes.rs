//! Upgrades from the real programs of the earlier releases, which `.ci/old_nodes` builds.

use std::time::Duration;

use greenroom_harness::assert_contains;
use greenroom_harness::http::send;
use greenroom_support::wait::eventually;
use rustix::process::Signal;
use tokio::time::timeout;

use super::site::{Backend, Site};

const WAITING: &str = "an earlier release of Greenroom is running";

/// How long a fenced node gets to write all the same.
const WRITE_TIME: Duration = Duration::from_secs(3);

/// Describes the journals of the stopped node `n3`, if it has any.
async fn journals(site: &Site) -> Option<String> {
    let directory = site.rig.data_dir("n3").join("replicated");
    if !directory.exists() {
        return None;
    }

    let list = format!("journal list {}", directory.display());
    Some(site.offline().ok(&list).await)
}

/// A node that is upgraded alone waits, and can be rolled back.
async fn upgrade_one_node_too_early(site: &mut Site, format: u32) {
    assert!(site.rig.stop("n3", Signal::TERM).await);
    let before = journals(site).await;

    site.use_this_release();
    site.rig.spawn("n3");
    let is_waiting = async || site.rig.log("n3").contains(WAITING);
    eventually("the new node says why it waits", is_waiting).await;

    assert_eq!(site.rig.increment("n1", "visits", "second").await, 2);
    assert_ne!(site.rig.get("n3", "/readyz").await.0, 200);
    site.rig.stop("n3", Signal::TERM).await;
    assert_eq!(journals(site).await, before);

    site.use_old_release(format);
    site.rig.start(&["n3"]).await;
    assert_eq!(site.rig.increment("n3", "visits", "third").await, 3);
}

/// Checks that the old node `n3` acknowledges no write to an entity or a log.
async fn expect_fenced(site: &Site) {
    let http = site.rig.nodes["n3"].http;
    let increment = site
        .rig
        .client
        .post(format!("http://{http}/counters/visits"));
    let put = site.rig.client.put(format!("http://{http}/kv/greeting"));

    for request in [increment, put.body("stale")] {
        let response = timeout(WRITE_TIME, send(request)).await;
        assert!(!matches!(response, Ok((200, _))), "{response:?}");
    }

    assert_eq!(site.rig.increment("n1", "visits", "fourth").await, 4);
    assert_eq!(site.rig.get("n1", "/counters/visits").await.1, "4");
    assert_eq!(site.rig.get("n1", "/kv/greeting").await.1, "hello");
}

async fn upgrade(backend: Backend, format: u32) {
    let mut site = Site::new(backend, 3);
    site.hold_work(format);
    site.rig.start(&["n1", "n2", "n3"]).await;

    assert_eq!(site.rig.increment("n1", "visits", "first").await, 1);
    let url = format!("http://{}/kv/greeting", site.rig.nodes["n1"].http);
    let put = async || send(site.rig.client.put(&url).body("hello")).await.0 == 200;
    eventually("the greeting is stored", put).await;

    upgrade_one_node_too_early(&mut site, format).await;
    site.begin_work().await;

    // The full stop misses a node that is frozen.
    site.rig.process("n3").signal(Signal::STOP);
    site.rig.kill("n1").await;
    site.rig.kill("n2").await;
    let keys = site.take_keys();

    site.release_work();
    site.rig.env.insert("START_TIME", site.an_hour_later());
    site.rig.start(&["n1", "n2"]).await;
    site.expect_finished(&keys).await;
    assert_eq!(site.rig.increment("n1", "visits", "fourth").await, 4);

    site.rig.process("n3").signal(Signal::CONT);
    expect_fenced(&site).await;

    site.rig.kill("n3").await;
    site.use_old_release(format);
    site.rig.spawn("n3");
    expect_fenced(&site).await;

    site.rig.kill("n3").await;
    site.use_this_release();
    site.rig.start(&["n3"]).await;
    assert_eq!(site.rig.increment("n3", "visits", "fifth").await, 5);

    // Its data is now in the newest format too.
    site.rig.kill("n3").await;
    let before = journals(&site).await;
    site.use_old_release(format);
    site.rig.spawn("n3");
    let refusal = match backend {
        Backend::Embedded | Backend::Postgres => "a release of Greenroom that reads format 3",
        Backend::Etcd => "a format that this release cannot read",
        Backend::PostgresAlone => "greenroom_round_v1",
    };
    assert_contains(&site.rig.failure("n3").await, &[refusal]);
    assert_eq!(journals(&site).await, before);
}

#[tokio::test]
#[ignore = "requires the old nodes"]
async fn embedded_store_from_old_nodes() {
    upgrade(Backend::Embedded, 1).await;
    upgrade(Backend::Embedded, 2).await;
}

#[tokio::test]
#[ignore = "requires the old nodes and PostgreSQL"]
async fn raft_and_postgres_from_old_nodes() {
    upgrade(Backend::Postgres, 1).await;
    upgrade(Backend::Postgres, 2).await;
}

#[tokio::test]
#[ignore = "requires the old nodes, etcd and PostgreSQL"]
async fn etcd_from_old_nodes() {
    upgrade(Backend::Etcd, 1).await;
    upgrade(Backend::Etcd, 2).await;
}

#[tokio::test]
#[ignore = "requires the old nodes and PostgreSQL"]
async fn postgres_alone_from_old_nodes() {
    upgrade(Backend::PostgresAlone, 2).await;
}

/// The nodes of a whole old cluster still have their own logs, so only the database stops them.
#[tokio::test]
#[ignore = "requires the old nodes and PostgreSQL"]
async fn migrated_schema_takes_no_write_from_old_nodes() {
    for format in [1, 2] {
        let mut site = Site::new(Backend::Postgres, 2);
        site.rig.set_voters(&["n1"]);
        site.use_old_release(format);
        site.rig.start(&["n1"]).await;
        assert_eq!(site.rig.increment("n1", "visits", "first").await, 1);
        assert_eq!(site.post("n1", "/transaction").await.1, "1");

        // The new node migrates the schema, and then finds no voter to join.
        site.rig.process("n1").signal(Signal::STOP);
        site.use_this_release();
        site.rig.spawn("n2");
        let is_started = async || site.rig.get("n2", "/readyz").await.0 == 503;
        eventually("the new node has started", is_started).await;
        site.rig.kill("n2").await;
        let migrated = site.dump();

        site.rig.process("n1").signal(Signal::CONT);
        for _ in ["resumed", "restarted"] {
            for path in ["/counters/visits", "/transaction"] {
                let response = timeout(WRITE_TIME, site.post("n1", path)).await;
                assert!(!matches!(response, Ok((200, _))), "{path}: {response:?}");
            }
            assert!(site.dump() == migrated, "format {format} has written");

            site.rig.kill("n1").await;
            site.use_old_release(format);
            site.rig.spawn("n1");
            let is_started =
                async || site.rig.has_exited("n1") || site.rig.get("n1", "/readyz").await.0 == 503;
            eventually("the old node has started", is_started).await;
        }
    }
}
