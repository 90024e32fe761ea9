//! Durable timers and metrics of real processes.

use std::fs::{self, File};
use std::process::Command;

use greenroom_harness::http::send;
use greenroom_harness::{Cli, Rig, assert_contains};
use greenroom_support::wait::eventually;
use rustix::process::Signal;

const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// Sets the timer of the counter `tea`, which adds 1 every second.
async fn set_timer(rig: &Rig) {
    let url = format!(
        "http://{}/counters/tea/timer?seconds=1",
        rig.nodes["n1"].http
    );
    let is_set = async || send(rig.client.put(&url)).await.0 == 200;
    eventually("the timer is set", is_set).await;
}

/// Waits until the counter exceeds `floor`, and returns its value.
async fn wait_until_above(rig: &Rig, floor: u64) -> u64 {
    let mut value = 0;
    let has_risen = async || {
        value = rig.get("n2", "/counters/tea").await.1.parse().unwrap_or(0);
        value > floor
    };
    eventually("the timer fires", has_risen).await;

    value
}

#[tokio::test]
async fn timer_keeps_firing_after_all_nodes_were_killed() {
    let mut rig = Rig::new(3, 3);
    rig.start(&NODES).await;
    set_timer(&rig).await;
    wait_until_above(&rig, 0).await;

    for name in NODES {
        rig.kill(name).await;
    }

    rig.start(&NODES).await;
    let recovered = wait_until_above(&rig, 0).await;
    wait_until_above(&rig, recovered).await;
    assert!(rig.stop("n1", Signal::TERM).await, "expected exit code 0");

    let reports_voter = async || {
        let metrics = rig.get("n2", "/metrics").await.1;
        let mut lines = metrics.lines();
        lines.any(|line| line.starts_with("greenroom_voters_missing{") && line.ends_with(" 1"))
    };
    eventually("the stopped voter is missing", reports_voter).await;
}

#[tokio::test]
#[ignore = "requires promtool"]
async fn promtool_accepts_the_metrics_of_the_service_smoke() {
    let mut rig = Rig::new(1, 1);
    let certs = format!("certs --dir {}/certs n1", rig.dir.path().display());
    Cli::default().ok(&certs).await;

    let files = [
        ("tls.certificate", "n1.pem"),
        ("tls.key", "n1.key"),
        ("tls.ca", "ca.pem"),
    ];
    rig.settings
        .extend(files.map(|(key, file)| (key, format!("certs/{file}"))));
    rig.start(&["n1"]).await;
    set_timer(&rig).await;

    let expected = [
        "greenroom_entity_delivery_failures_total{",
        "greenroom_entity_parked{system=\"counters\",name=\"counters\"} 0",
        "greenroom_raft_term{system=\"counters\",group=\"kv\"}",
        "greenroom_shards_local{",
    ];

    let mut text = String::new();
    let is_complete = async || {
        text = rig.get("n1", "/metrics").await.1;
        expected.iter().all(|part| text.contains(part))
    };
    eventually("all components are reported", is_complete).await;
    assert_contains(
        &text,
        &[
            "greenroom_raft_max_follower_lag_entries{",
            "greenroom_raft_elections_total{",
            "greenroom_raft_fsync_duration_seconds_count{",
            "greenroom_members{",
            "greenroom_peers{",
            "greenroom_certificate_expiry_timestamp_seconds{",
            "greenroom_entity_refusals_total{",
            "greenroom_entity_backlog_age_seconds{",
        ],
    );

    let scrape = rig.dir.path().join("metrics");
    fs::write(&scrape, text).unwrap();
    let mut promtool = Command::new("promtool");
    promtool
        .args(["check", "metrics"])
        .stdin(File::open(scrape).unwrap());

    let output = promtool.output().expect("promtool is installed");
    assert!(output.status.success(), "{output:?}");
}
