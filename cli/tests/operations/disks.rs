//! The procedures of the operations guide for a disk that is full, stops responding or is corrupt.

#![cfg(all(target_os = "linux", target_env = "gnu"))]

use std::fs;

use greenroom_harness::load::{Load, rig};
use greenroom_harness::{Rig, assert_contains};
use greenroom_support::wait::eventually;

use crate::recovery::wait_for_voters;

const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// Breaks the disk of the leader under load, expects it to exit with `error`, and repairs it.
async fn break_and_repair(fault: &str, error: &str) {
    let mut rig = rig(3, 3);
    rig.install_faulty_hosts();
    rig.start(&NODES).await;

    let mut load = Load::start(&rig);
    let cli = rig.cli("n1");
    let has_shards = async || cli.json("status").await["shards"] != 0;
    eventually("n1 has shards", has_shards).await;
    cli.ok("transfer-leader n1").await;
    load.make_progress().await;

    let fault = rig.dir.path().join(format!("n1.{fault}"));
    fs::write(&fault, "").expect("break the disk");
    let has_failed = async || rig.log("n1").contains("fatal error");
    eventually("n1 fails", has_failed).await;
    load.make_progress().await;

    // On a disk that stays stalled, the exit would also wait for two grace periods per journal.
    fs::remove_file(fault).expect("repair the disk");
    assert_contains(&rig.failure("n1").await, &[error]);

    rig.start(&["n1"]).await;
    wait_for_voters(&rig, &NODES).await;

    // The remaining quorum needs the repaired node.
    rig.kill("n2").await;
    load.make_progress().await;
    load.finish(&rig, "n1").await;
}

#[tokio::test]
async fn node_with_a_full_disk_exits_and_is_restarted() {
    break_and_repair("full", "No space left on device").await;
}

#[tokio::test]
#[ignore = "slow"]
async fn node_with_a_stalled_disk_exits_and_is_restarted_slow() {
    break_and_repair("stalled", "completed no write for 10 s").await;
}

#[tokio::test]
async fn node_with_a_corrupt_file_does_not_start_and_copies_the_logs() {
    let mut rig = Rig::new(3, 3);
    rig.start(&NODES).await;
    assert_eq!(rig.increment("n3", "visits", "a").await, 1);

    rig.kill("n3").await;
    let replicated = rig.data_dir("n3").join("replicated");
    let segment = replicated.join("0000000000000000.segment");
    let mut bytes = fs::read(&segment).unwrap();
    bytes[600] ^= 1;
    fs::write(&segment, &bytes).unwrap();

    rig.spawn("n3");
    let error = rig.failure("n3").await;
    let location = "n3/replicated/0000000000000000.segment is corrupt at offset 512";
    let remedy = "move n3/replicated aside";
    assert_contains(&error, &["data is damaged", location, remedy]);
    assert!(!error.contains("configuration"), "{error}");
    assert!(fs::read(&segment).unwrap() == bytes, "the file was changed");

    fs::rename(&replicated, rig.dir.path().join("corrupt")).unwrap();
    rig.start(&["n3"]).await;
    assert_eq!(rig.increment("n3", "visits", "b").await, 2);
}
