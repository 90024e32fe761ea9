//! One seed gives one run, wherever it runs.

use std::env;
use std::process::Command;
use std::time::Duration;

use greenroom::testkit::run_cluster;

use super::workload::{NODES, start};

/// The trace of a storm.
fn trace_hash(seed: u64) -> u64 {
    run_cluster(seed, async |cluster| {
        start(cluster).await;
        cluster
            .inject_random_faults(Duration::from_secs(20), &NODES)
            .await;
        cluster.trace_hash()
    })
}

#[test]
fn trace_is_determined_by_the_seed() {
    let traces: Vec<_> = (0..5).map(trace_hash).collect();
    for (seed, first) in traces.iter().enumerate() {
        assert_eq!(trace_hash(seed as u64), *first, "seed {seed}");
        assert!(!traces[..seed].contains(first), "seed {seed}");
    }
}

#[test]
fn another_process_gives_the_same_trace() {
    const CHILD_ENV_VAR: &str = "GREENROOM_TEST_TRACE";
    let own_hash = trace_hash(7);
    if env::var_os(CHILD_ENV_VAR).is_some() {
        eprintln!("trace {own_hash:x}");
        return;
    }
    let test = "cluster::traces::another_process_gives_the_same_trace";
    let child = Command::new(env::current_exe().expect("this is a program"))
        .args([test, "--exact", "--nocapture"])
        .env(CHILD_ENV_VAR, "")
        .output();
    let child = child.expect("it runs again");
    let stderr = String::from_utf8_lossy(&child.stderr);
    assert!(
        stderr.contains(&format!("trace {own_hash:x}")),
        "{own_hash:x}: {stderr}"
    );
}
