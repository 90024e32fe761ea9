//! The failures for which the operations guide says to wait.

use std::time::Duration;

use greenroom_harness::http::send;
use greenroom_harness::load::{Load, rig};
use greenroom_harness::{Rig, assert_contains};
use greenroom_support::postgres;
use greenroom_support::wait::eventually;

const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// Waits until `node` is not ready, checks that it is live but accepts no write, and returns why.
async fn wait_until_unavailable(rig: &Rig, node: &str) -> String {
    let is_unready = async || rig.get(node, "/readyz").await.0 == 503;
    eventually("the node is not ready", is_unready).await;

    let url = format!("http://{}/counters/outage", rig.nodes[node].http);
    let request = rig.client.post(url).header("idempotency-key", "a");
    let (status, body) = send(request.timeout(Duration::from_secs(2))).await;
    assert!(matches!(status, 0 | 503), "{status} {body}");
    assert_eq!(rig.get(node, "/healthz").await.0, 200);

    let log = rig.log(node);
    let line = log
        .lines()
        .rfind(|line| line.contains("the node is not ready"));
    line.expect("the probe has logged the reason").to_owned()
}

/// Checks that `node` serves again, and that no write was lost or repeated.
async fn check_recovered(rig: &Rig, mut load: Load, node: &str) {
    load.make_progress().await;
    assert_eq!(rig.increment(node, "outage", "a").await, 1);
    let is_ready = async || rig.get(node, "/readyz").await.0 == 200;
    eventually("the node is ready", is_ready).await;
    load.finish(rig, node).await;
}

#[tokio::test]
async fn cluster_resumes_when_a_majority_returns() {
    let mut rig = rig(3, 3);
    rig.start(&NODES).await;
    let mut load = Load::start(&rig);
    load.make_progress().await;
    rig.kill("n2").await;
    rig.kill("n3").await;
    wait_until_unavailable(&rig, "n1").await;

    rig.start(&["n2"]).await;
    check_recovered(&rig, load, "n1").await;
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn nodes_resume_when_postgres_returns() {
    let database = postgres::Server::start().unwrap();
    let mut rig = rig(2, 1);
    rig.settings
        .insert("postgres.url", database.connection_string());
    rig.start(&["n1", "n2"]).await;

    let mut load = Load::start(&rig);
    load.make_progress().await;
    database.kill();
    assert_contains(&wait_until_unavailable(&rig, "n2").await, &["PostgreSQL"]);

    database.start_process();
    check_recovered(&rig, load, "n2").await;

    // Only the probed node is certain to have used the database during the outage.
    let log = rig.log("n2");
    let (_, after_failure) = log
        .split_once("PostgreSQL readiness check failed")
        .expect("the start of the outage is logged");
    assert_contains(after_failure, &["reconnected to PostgreSQL"]);
}
