//! `cluster` through what its people do to it: it is upgraded, loses its power, moves, and its
//! network breaks. The program counts by itself, and fails if anything is missing.

use std::fs;
use std::sync::{Mutex, PoisonError};

use greenroom_support::programs;
use tempfile::TempDir;

/// Five nodes are enough for a small machine.
static SERIAL: Mutex<()> = Mutex::new(());

/// Runs it with these troubles, and tells what it has said.
fn run(faults: &str, extra_args: &[&str]) -> String {
    let _guard = SERIAL.lock().unwrap_or_else(PoisonError::into_inner);
    let dir = TempDir::new().expect("a folder for the test");
    let script = dir.path().join("script");
    fs::write(&script, faults).expect("a file for the test");
    let output = programs::example("cluster")
        .args(["--headless", "--load", "1", "--script"])
        .arg(script)
        .args(extra_args)
        .output()
        .expect("the example runs");
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stdout}{stderr}");
    assert!(
        stdout.contains("all pieces and cents are accounted for"),
        "{stdout}"
    );
    stdout
}

#[test]
fn bundled_orders_match_generated_orders() {
    let mut cluster = programs::example("cluster");
    let output = cluster.arg("--generate").output();
    let generated = output.expect("the example runs").stdout;
    assert!(
        generated == include_bytes!("../orders.csv"),
        "make orders.csv anew"
    );
}

#[test]
fn invalid_order_rows_are_reported_with_line_numbers() {
    let dir = TempDir::new().expect("a folder for the test");
    let orders = dir.path().join("orders.csv");
    let rows = b"id,customer,article,pieces,cents\n1,1001,1,1,100\n\xff\n2,1,1\n";
    fs::write(&orders, rows).expect("a file for the test");
    let mut cluster = programs::example("cluster");
    let output = cluster
        .args(["--headless", "--orders"])
        .arg(orders)
        .output();
    let output = output.expect("the example runs");
    let stderr = String::from_utf8_lossy(&output.stderr);
    for expected in [
        r#"line 2 is no order: customer is "1001", not a number from 1 to 1000"#,
        "line 3 is no order: it has 1 fields",
        "line 4 is no order: it has 3 fields",
        "there is no order in that file",
    ] {
        assert!(stderr.contains(expected), "{expected:?} is not in {stderr}");
    }
    assert!(!output.status.success());
}

/// To a release with another plan for orders, while those of the old one are under way.
#[test]
fn rolling_upgrade_reaches_every_node() {
    let upgrades: String = (1..=5).map(|node| format!("upgrade {node} 1\n")).collect();
    let stdout = run(&upgrades, &[]);
    assert!(stdout.contains("  5 Upgrade"), "{stdout}");
    assert!(stdout.contains("5 nodes run the next release"), "{stdout}");
}

/// Those that last for ten seconds end once the others know, and go on with orders.
#[test]
fn cluster_recovers_from_node_and_bank_faults() {
    let node_faults = [
        "kill 1 10",
        "pause 2 10",
        "cut 3 10",
        "part 4 3",
        "slow 5 3",
        "flood 1 3",
    ];
    let faults = [&node_faults[..], &["slowbank 3", "nobank 3"]].concat();
    let stdout = run(&faults.join("\n"), &[]);
    for kind in [
        "Kill", "Pause", "Cut", "Part", "Slow", "Flood", "SlowBank", "NoBank",
    ] {
        assert!(stdout.contains(&format!("  1 {kind}")), "{stdout}");
    }
    assert!(!stdout.contains("money was moved 0 times"), "{stdout}");
}

#[test]
fn state_survives_power_loss_and_full_restart() {
    let dir = TempDir::new().expect("a folder for the test");
    let data = dir.path().to_str().expect("it is text");
    let stdout = run("blackout 1", &["--data", data]);
    assert!(stdout.contains("  1 Blackout"), "{stdout}");
    let stdout = run("", &["--data", data, "--seconds", "1"]);
    assert!(stdout.contains("all is as it was"), "{stdout}");
}

#[test]
#[ignore = "requires Linux, root and iproute2"]
fn node_rejoins_after_partition_between_network_namespaces() {
    let stdout = run("cut 2 12\npart 4 5", &["--hosts"]);
    assert!(
        stdout.contains("node-2 is cut off, for 12.0 s: all others know"),
        "{stdout}"
    );
}
