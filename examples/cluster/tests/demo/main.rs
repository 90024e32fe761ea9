//! Runs the `cluster` example through rolling upgrades, power loss, restarts and partitions. The
//! program checks its own invariants and exits with an error if one is violated.

#[allow(
    dead_code,
    unreachable_pub,
    clippy::print_stdout,
    reason = "a module of the program"
)]
#[path = "../../backend.rs"]
mod backend;
mod dashboard;
#[allow(unreachable_pub, reason = "a module of the program")]
#[path = "../../dashboard/history.rs"]
mod history;

use std::fs;
use std::sync::{Mutex, PoisonError};

use greenroom_support::programs;
use tempfile::TempDir;
use tokio::time::Instant;

/// Serializes the tests, so that a small machine runs only one five-node cluster at a time.
static SERIAL: Mutex<()> = Mutex::new(());

/// Runs the example with the script `faults`, asserts that it succeeds, and returns its stdout.
fn run(faults: &str, extra_args: &[&str]) -> String {
    let _guard = SERIAL.lock().unwrap_or_else(PoisonError::into_inner);
    let dir = TempDir::new().expect("create a temporary directory");
    let script = dir.path().join("script");
    fs::write(&script, faults).expect("write the input file");

    let output = programs::example("cluster")
        .args(["--headless", "--load", "1", "--script"])
        .arg(script)
        .args(extra_args)
        .output()
        .expect("run the example");

    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stdout}{stderr}");
    assert!(stdout.contains("all invariants hold"), "{stdout}");

    stdout
}

#[test]
fn generated_orders_do_not_change() {
    let output = programs::example("cluster").arg("--generate").output();
    let stdout = output.expect("run the example").stdout;
    let csv = String::from_utf8(stdout).expect("the orders are text");

    let rows: Vec<_> = csv.lines().collect();
    assert_eq!(rows.len(), 12_001);
    assert_eq!(rows[0], "id,customer,article,quantity,cents");
    assert_eq!(rows[1], "1,34,6,4,1288");
    assert_eq!(rows[12_000], "12000,28,160,3,3360");
}

#[test]
fn invalid_order_rows_are_reported_with_line_numbers() {
    let dir = TempDir::new().expect("create a temporary directory");
    let orders = dir.path().join("orders.csv");
    let rows = b"id,customer,article,quantity,cents\n1,1001,1,1,100\n\xff\n2,1,1\n";
    fs::write(&orders, rows).expect("write the input file");

    let mut cluster = programs::example("cluster");
    let output = cluster
        .args(["--headless", "--orders"])
        .arg(orders)
        .output();

    let output = output.expect("run the example");
    let stderr = String::from_utf8_lossy(&output.stderr);
    for expected in [
        r#"skipping line 2: customer must be a number from 1 to 1000, got "1001""#,
        "skipping line 3: expected 5 fields (id,customer,article,quantity,cents), got 1",
        "skipping line 4: expected 5 fields (id,customer,article,quantity,cents), got 3",
        "the orders file contains no valid orders",
    ] {
        assert!(stderr.contains(expected), "{expected:?} is not in {stderr}");
    }

    assert!(!output.status.success());
}

#[test]
fn scenario_repeats_for_the_requested_duration() {
    let _guard = SERIAL.lock().unwrap_or_else(PoisonError::into_inner);
    let start = Instant::now();
    let output = programs::example("cluster")
        .args("--headless --nodes 3 --load 1 --seconds 5".split(' '))
        .output()
        .expect("run the example");
    let total_secs = start.elapsed().as_secs_f64();
    assert!(output.status.success(), "{output:?}");

    // The time until the cluster has converged is not part of the run.
    let stdout = String::from_utf8_lossy(&output.stdout);
    let (_, rest) = stdout.split_once("converged after ").unwrap();
    let (boot_secs, _) = rest.split_once(' ').unwrap();
    let run_secs = total_secs - boot_secs.parse::<f64>().unwrap();

    // The printed time is rounded to a tenth of a second.
    assert!(run_secs >= 4.9, "the run took {run_secs} s:\n{stdout}");
}

/// No machine keeps up with the second rate. The invariants show that no refused order has run.
#[test]
#[ignore = "slow"]
fn open_loop_load_is_refused_and_charted_slow() {
    let _guard = SERIAL.lock().unwrap_or_else(PoisonError::into_inner);
    let dir = TempDir::new().expect("create a temporary directory");
    let chart = dir.path().join("chart.svg");
    let output = programs::example("cluster")
        .args("--headless --nodes 3 --seconds 2 --rate 10,4000000000 --chart".split(' '))
        .arg(&chart)
        .output()
        .expect("run the example");
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{output:?}");
    assert!(stdout.contains("refused because of overload"), "{stdout}");
    assert_eq!(
        fs::read_to_string(chart)
            .unwrap()
            .matches("<circle")
            .count(),
        8
    );
}

/// The new release changes the saga definition while sagas of the old version are in flight. The
/// second restart of node 2 moves sagas of the new version to nodes of the old release.
#[test]
#[ignore = "slow"]
fn rolling_upgrade_reaches_every_node_slow() {
    let upgrades = [2, 2, 1, 3, 4, 5].map(|node| format!("upgrade {node} 1"));
    let stdout = run(&upgrades.join("\n"), &[]);
    assert!(stdout.contains("  6 Upgrade"), "{stdout}");
    assert!(stdout.contains("5 nodes run the new release"), "{stdout}");
}

/// A fault of 10 s or more is cleared only after the other nodes have detected it and resumed
/// processing orders.
#[test]
#[ignore = "slow"]
fn cluster_recovers_from_node_and_bank_faults_slow() {
    let node_faults = [
        "kill 1 10",
        "pause 2 10",
        "isolate 3 10",
        "partition 4 3",
        "slow 5 3",
        "flood 1 3",
    ];

    let faults = [&node_faults[..], &["slow-bank 3", "bank-down 3"]].concat();
    let stdout = run(&faults.join("\n"), &[]);
    for kind in [
        "Kill",
        "Pause",
        "Isolate",
        "Partition",
        "Slow",
        "Flood",
        "SlowBank",
        "BankDown",
    ] {
        assert!(stdout.contains(&format!("  1 {kind}")), "{stdout}");
    }

    assert!(!stdout.contains("; 0 wallet transfers"), "{stdout}");
}

#[test]
fn state_survives_power_loss_and_full_restart() {
    let dir = TempDir::new().expect("create a temporary directory");
    let data = dir.path().to_str().expect("the path is valid UTF-8");
    let stdout = run("power-loss 1", &["--data", data]);
    assert!(stdout.contains("  1 PowerLoss"), "{stdout}");

    let stdout = run("", &["--data", data, "--seconds", "1"]);
    assert!(
        stdout.contains("recovered totals match the previous run"),
        "{stdout}"
    );
}

#[test]
#[ignore = "requires Linux, root and iproute2"]
fn node_rejoins_after_partition_between_network_namespaces_slow() {
    let stdout = run("isolate 2 12\npartition 4 5", &["--netns"]);
    assert!(
        stdout.contains("isolate node-2 for 12.0 s: failure detected"),
        "{stdout}"
    );
}

/// Unlike the next test, this one also runs in a build with all features.
#[test]
fn missing_feature_is_reported_with_the_command() {
    let error = backend::require_feature("postgres", false).unwrap_err();
    assert!(error.contains("--features postgres --example"), "{error}");
}

#[test]
#[cfg(not(feature = "etcd"))]
fn etcd_without_the_feature_is_refused_with_the_command() {
    let mut cluster = programs::example("cluster");
    let output = cluster.args(["--etcd", "a", "--postgres", "b"]).output();
    let stderr = output.expect("run the example").stderr;
    let stderr = String::from_utf8_lossy(&stderr);
    assert!(stderr.contains("--features etcd --example"), "{stderr}");
}

/// The second run uses the same servers, which still have the first cluster's state.
#[test]
#[cfg(feature = "etcd")]
#[ignore = "requires etcd and PostgreSQL"]
fn invariants_hold_on_etcd_and_postgres_slow() {
    use greenroom_support::{etcd, postgres};

    let etcd = etcd::Server::start();
    let postgres = postgres::Server::start().expect("PostgreSQL is installed");
    let url = postgres.connection_string();
    let args = ["--nodes", "3", "--etcd", etcd.url(), "--postgres", &url];
    let stdout = run("kill 1 4\npause 2 4\npower-loss 1", &args);
    assert!(stdout.contains("  1 PowerLoss"), "{stdout}");

    run("", &[&args[..], &["--seconds", "1"]].concat());
}
