//! `cluster` through what its people do to it: it is upgraded, loses its power, moves, and its
//! network breaks. The program counts by itself, and fails if anything is missing.

use std::fs;
use std::sync::{Mutex, PoisonError};

use greenroom_support::programs;
use tempfile::TempDir;

/// Five nodes are enough for a small machine.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// Runs it with these troubles, and tells what it has said.
fn run(troubles: &str, more: &[&str]) -> String {
    let _turn = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    let folder = TempDir::new().expect("a folder for the test");
    let script = folder.path().join("script");
    fs::write(&script, troubles).expect("a file for the test");
    let output = programs::example("cluster")
        .args(["--headless", "--load", "1", "--script"])
        .arg(script)
        .args(more)
        .output()
        .expect("the example runs");
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}{errors}");
    assert!(
        said.contains("all pieces and cents are accounted for"),
        "{said}"
    );
    said
}

#[test]
fn the_orders_that_come_with_it_are_those_that_it_generates() {
    let mut cluster = programs::example("cluster");
    let output = cluster.arg("--generate").output();
    let generated = output.expect("the example runs").stdout;
    assert!(
        generated == include_bytes!("../orders.csv"),
        "make orders.csv anew"
    );
}

#[test]
fn rows_that_are_no_orders_are_named_with_their_lines() {
    let folder = TempDir::new().expect("a folder for the test");
    let orders = folder.path().join("orders.csv");
    let rows = b"id,customer,article,pieces,cents\n1,1001,1,1,100\n\xff\n2,1,1\n";
    fs::write(&orders, rows).expect("a file for the test");
    let mut cluster = programs::example("cluster");
    let output = cluster
        .args(["--headless", "--orders"])
        .arg(orders)
        .output();
    let output = output.expect("the example runs");
    let errors = String::from_utf8_lossy(&output.stderr);
    for said in [
        r#"line 2 is no order: customer is "1001", not a number from 1 to 1000"#,
        "line 3 is no order: it has 1 fields",
        "line 4 is no order: it has 3 fields",
        "there is no order in that file",
    ] {
        assert!(errors.contains(said), "{said:?} is not in {errors}");
    }
    assert!(!output.status.success());
}

/// To a release with another plan for orders, while those of the old one are under way.
#[test]
fn each_node_is_upgraded_in_its_turn() {
    let upgrades: String = (1..=5).map(|node| format!("upgrade {node} 1\n")).collect();
    let said = run(&upgrades, &[]);
    assert!(said.contains("  5 Upgrade"), "{said}");
    assert!(said.contains("5 nodes run the next release"), "{said}");
}

/// Those that last for ten seconds end once the others know, and go on with orders.
#[test]
fn whatever_goes_wrong_the_others_go_on() {
    let node = [
        "kill 1 10",
        "pause 2 10",
        "cut 3 10",
        "part 4 3",
        "slow 5 3",
        "flood 1 3",
    ];
    let all = [&node[..], &["slowbank 3", "nobank 3"]].concat();
    let said = run(&all.join("\n"), &[]);
    for kind in [
        "Kill", "Pause", "Cut", "Part", "Slow", "Flood", "SlowBank", "NoBank",
    ] {
        assert!(said.contains(&format!("  1 {kind}")), "{said}");
    }
    assert!(!said.contains("money was moved 0 times"), "{said}");
}

#[test]
fn all_is_there_after_the_power_was_gone_and_after_a_full_restart() {
    let folder = TempDir::new().expect("a folder for the test");
    let data = folder.path().to_str().expect("it is text");
    let said = run("blackout 1", &["--data", data]);
    assert!(said.contains("  1 Blackout"), "{said}");
    let said = run("", &["--data", data, "--seconds", "1"]);
    assert!(said.contains("all is as it was"), "{said}");
}

#[test]
#[ignore = "requires Linux, root and iproute2"]
fn a_node_on_a_broken_cable_comes_back() {
    let said = run("cut 2 12\npart 4 5", &["--hosts"]);
    assert!(
        said.contains("node-2 is cut off, for 12.0 s: all others know"),
        "{said}"
    );
}
