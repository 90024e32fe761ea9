//! `/healthz`, `/readyz`, `/cluster` and `/actors`.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::try_join_all;
use greenroom::{ShutdownPhase, System};
use greenroom_cluster::Cluster;
use greenroom_protocols::replicated_log::{KeyValue, MemberKind, ProposeError, ReplicatedLogExt};
use greenroom_support::logs::{Filter, Logs};
use greenroom_support::wait::eventually;
use tokio::time::{sleep, timeout};
use tracing::Level;

use crate::shop::{
    Deployment, VOTERS, assert_contains, counters, get, start, start_in, stop, wait_until_ready,
};

/// A leader promotes members only at a heartbeat, and steps down only after an election timeout.
const SLOW_RAFT: &str = r#"
    raft.heartbeat_interval = "8s"
    raft.election_timeout_min = "30s"
    raft.election_timeout_max = "45s"
"#;

/// Checks that `/readyz` fails with its fixed text, and returns the reasons that it hides.
async fn hidden_reasons(node: &Cluster) -> String {
    let body = "not ready; the node's log has the reason\n".to_owned();
    assert_eq!(get(node, "/readyz").await, (503, body));

    let error = node.readiness().await.expect_err("the node is not ready");
    error.reasons.join("\n") + "\n"
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn first_start_is_healthy_but_not_ready_until_all_voters_run() {
    let mut deployment = Deployment::default();
    let mut nodes = deployment.start_all(&["n1", "n2"]).await;
    sleep(Duration::from_secs(3)).await;
    assert_eq!(get(&nodes[0], "/healthz").await, (200, "ok\n".to_owned()));

    let reasons = hidden_reasons(&nodes[0]).await;
    let missing = "voters are missing: n3 at n3:7000\n";
    assert_contains(
        &reasons,
        &["log \"greenroom.events\" is starting\n", missing],
    );

    nodes.push(deployment.start("n3").await);
    wait_until_ready(&nodes).await;
    assert_eq!(get(&nodes[0], "/readyz").await, (200, "ok\n".to_owned()));

    let (_, body) = get(&nodes[0], "/cluster").await;
    assert_contains(
        &body,
        &[r#""n3":"alive""#, r#""greenroom.events":{"node":"n"#],
    );
    assert_contains(&get(&nodes[0], "/actors").await.1, &["/user/DriverMsg"]);

    for (path, status) in [
        ("/healthz", 200),
        ("/readyz", 200),
        ("/cluster", 404),
        ("/actors", 404),
    ] {
        let request = axum::http::Request::get(path).body(String::new()).unwrap();
        let Ok(response) = tower::ServiceExt::oneshot(nodes[0].health_routes(), request).await;
        assert_eq!(response.status(), status, "{path}");
    }

    // For a short time, it waits for the other voters to open the log.
    let node = nodes[0].clone();
    tokio::spawn(async move { node.log::<KeyValue>("kv").await });
    sleep(Duration::from_secs(1)).await;
    assert_eq!(hidden_reasons(&nodes[0]).await, "log \"kv\" is starting\n");
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn readiness_follows_the_quorum() {
    let mut deployment = Deployment::default();
    let nodes = deployment.start_all(&VOTERS).await;
    wait_until_ready(&nodes).await;
    stop(&nodes[2]).await;
    sleep(Duration::from_secs(3)).await;
    wait_until_ready(&nodes[..2]).await;

    stop(&nodes[1]).await;

    // The node still knows a leader of each log, so only a read reveals that it cannot serve.
    let reasons = nodes[0].readiness().await.unwrap_err().reasons;
    let logs = reasons.iter().filter(|reason| reason.starts_with("log "));
    assert_eq!(logs.count(), 4, "{reasons:?}");

    sleep(Duration::from_secs(3)).await;
    let reasons = hidden_reasons(&nodes[0]).await;
    let missing = "voters are missing: n2 at n2:7000, n3 at n3:7000";
    assert_contains(
        &reasons,
        &["log \"greenroom.locks\" has no leader", missing],
    );
    assert_eq!(get(&nodes[0], "/healthz").await.0, 200);

    wait_until_ready(&[deployment.start("n2").await, nodes[0].clone()]).await;
}

async fn start_slow_voters(deployment: &mut Deployment) -> Vec<Cluster> {
    let mut nodes = Vec::new();
    for name in VOTERS {
        // A leader that stops waits for several of these slow elections.
        let system = System::builder("shop").shutdown_timeout(Duration::from_secs(300));
        let builder = deployment.builder(name).toml(SLOW_RAFT);
        nodes.push(start_in(system.build(), builder).await);
    }
    nodes
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn replaced_voter_is_not_ready_until_it_votes() {
    let mut deployment = Deployment::default();
    let nodes = start_slow_voters(&mut deployment).await;
    let logs = try_join_all(nodes.iter().map(|node| node.log::<KeyValue>("kv")));
    logs.await.unwrap();
    wait_until_ready(&nodes).await;
    stop(&nodes[2]).await;
    deployment.disks.remove("n3");

    let node = start(deployment.builder("n3").toml(SLOW_RAFT)).await;
    let log = node.log::<KeyValue>("kv").await.unwrap();

    let mut reasons = BTreeSet::new();
    let become_ready = async {
        while let Err(error) = node.readiness().await {
            reasons.extend(error.reasons);
            sleep(Duration::from_millis(500)).await;
        }
    };

    let result = timeout(Duration::from_secs(600), become_ready).await;
    assert!(result.is_ok(), "never ready: {reasons:?}");

    let status = log.raft_handle().unwrap().status().await.unwrap();
    let kinds: Vec<_> = status.members.members().map(|(_, kind)| kind).collect();
    assert_eq!(kinds, [MemberKind::Voter; 3]);
    assert_contains(&format!("{reasons:?}"), &["has not promoted this node"]);
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn read_that_times_out_is_reported_as_safe_to_retry() {
    let mut deployment = Deployment::default();
    let nodes = start_slow_voters(&mut deployment).await;
    let logs = try_join_all(nodes.iter().map(|node| node.log::<KeyValue>("kv")));
    let logs = logs.await.unwrap();
    let find_leader = || logs.iter().position(|log| log.leadership().is_some());
    eventually("the log has a leader", async || find_leader().is_some()).await;

    let leader = find_leader().unwrap();
    for follower in [1, 2] {
        stop(&nodes[(leader + follower) % 3]).await;
    }

    assert_eq!(logs[leader].read(|_| ()).await, Err(ProposeError::NoLeader));

    // The leader has not stepped down, so only the timeout can have ended the read.
    assert!(logs[leader].leader().await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn node_is_not_ready_while_no_node_hosts_its_entities() {
    let builder = Deployment::default()
        .builder("n1")
        .voters([("n1", "n1:7000")]);
    let node = start(builder.weight(0)).await;
    counters(&node).await;
    sleep(Duration::from_secs(10)).await;
    assert_eq!(
        node.readiness().await.unwrap_err().reasons,
        [r#"no shard has an owner for the type "counters""#]
    );
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn draining_node_is_healthy_but_not_ready() {
    let nodes = Deployment::default().start_all(&VOTERS).await;
    wait_until_ready(&nodes).await;
    let drain = || sleep(Duration::from_secs(5));
    nodes[0]
        .system()
        .on_shutdown(ShutdownPhase::Drain, "http", Duration::from_secs(10), drain);

    let probe = async {
        sleep(Duration::from_secs(1)).await;
        assert_eq!(
            hidden_reasons(&nodes[0]).await,
            "the node is shutting down\n"
        );
        assert_eq!(get(&nodes[0], "/healthz").await.0, 200);
    };
    tokio::join!(stop(&nodes[0]), probe);
    assert_eq!(get(&nodes[0], "/healthz").await.0, 503);
}

#[tokio::test(start_paused = true)]
async fn disk_failure_makes_the_node_unhealthy() {
    let mut deployment = Deployment::default();
    let nodes = deployment.start_all(&VOTERS).await;
    wait_until_ready(&nodes).await;
    deployment.disks["n1"].0.fail_next_write();
    nodes[1].coordinator().await.unwrap();
    eventually("it fails", async || {
        get(&nodes[0], "/healthz").await.0 == 503
    })
    .await;

    let (_, body) = get(&nodes[0], "/healthz").await;
    assert_eq!(body, "unhealthy; the node's log has the reason\n");
    assert_contains(&hidden_reasons(&nodes[0]).await, &["fatal error: "]);
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn probes_log_the_reasons_only_when_they_change() {
    let logs = Logs::capture(Filter::AtLeast(Level::INFO));
    let mut deployment = Deployment::default();
    let mut nodes = deployment.start_all(&["n1"]).await;
    let probe_repeatedly = async |node: &Cluster| {
        for _ in 0..3 {
            sleep(Duration::from_secs(1)).await;
            get(node, "/readyz").await;
        }
    };

    probe_repeatedly(&nodes[0]).await;
    logs.assert_count(&["the node is not ready", "missing: n2 at"], 1);

    nodes.push(deployment.start("n2").await);
    probe_repeatedly(&nodes[0]).await;
    logs.assert_count(&["the node is not ready", "missing: n3 at"], 1);

    nodes.push(deployment.start("n3").await);
    wait_until_ready(&nodes).await;
    probe_repeatedly(&nodes[0]).await;
    logs.assert_count(&["the node is ready"], 1);
}
