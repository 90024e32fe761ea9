//! One seed gives one run, wherever it runs.

use std::env;
use std::process::Command;
use std::time::Duration;

use greenroom::testkit::run_cluster;

use super::service::{NODES, start};

/// The trace of a storm.
fn trace(seed: u64) -> u64 {
    run_cluster(seed, async |cluster| {
        start(cluster).await;
        cluster.storm(Duration::from_secs(20), &NODES).await;
        cluster.trace()
    })
}

#[test]
fn one_seed_gives_one_trace_and_another_one_another() {
    let traces: Vec<_> = (0..5).map(trace).collect();
    for (seed, first) in traces.iter().enumerate() {
        assert_eq!(trace(seed as u64), *first, "seed {seed}");
        assert!(!traces[..seed].contains(first), "seed {seed}");
    }
}

#[test]
fn another_process_gives_the_same_trace() {
    const ASKED: &str = "GREENROOM_TEST_TRACE";
    let own = trace(7);
    if env::var_os(ASKED).is_some() {
        eprintln!("trace {own:x}");
        return;
    }
    let test = "cluster::traces::another_process_gives_the_same_trace";
    let other = Command::new(env::current_exe().expect("this is a program"))
        .args([test, "--exact", "--nocapture"])
        .env(ASKED, "")
        .output();
    let other = other.expect("it runs again");
    let said = String::from_utf8_lossy(&other.stderr);
    assert!(said.contains(&format!("trace {own:x}")), "{own:x}: {said}");
}
