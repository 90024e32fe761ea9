//! A seed determines the whole run, even in another process.

use std::env;
use std::process::Command;
use std::time::Duration;

use greenroom::testkit::run_cluster;

use super::workload::{NODES, start};

/// Runs the workload for 20 s under random faults and returns the trace hash.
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
#[cfg_attr(not(feature = "long"), ignore = "long")]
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
    let child = Command::new(env::current_exe().expect("test binary has a path"))
        .args([test, "--exact", "--nocapture"])
        .env(CHILD_ENV_VAR, "")
        .output();
    let child = child.expect("child process runs");
    let stderr = String::from_utf8_lossy(&child.stderr);
    assert!(
        stderr.contains(&format!("trace {own_hash:x}")),
        "{own_hash:x}: {stderr}"
    );
}
