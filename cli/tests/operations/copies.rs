//! The rules of the operations guide for copies of disks.

use std::fs;
use std::path::Path;
use std::process::Command;

use greenroom_harness::load::{Load, counts, rig};
use greenroom_harness::{Cli, Rig, assert_contains};
use serde_json::Value;

use crate::recovery::{assert_risen, force_new_cluster, lose_disk, tokens, wait_for_voters};

const NODES: [&str; 3] = ["n1", "n2", "n3"];

fn copy(from: &Path, to: &Path) {
    let status = Command::new("cp").arg("-R").args([from, to]).status();
    assert!(status.expect("run cp").success(), "cp failed");
}

/// Waits until `node` has every acknowledged write, which taking a backup does.
async fn catch_up(rig: &Rig, node: &str) {
    let file = rig.dir.path().join("backup");
    rig.cli(node)
        .ok(&format!("backup save --force {}", file.display()))
        .await;
}

/// Copies the disk to `NODE.copy`. Like a snapshot, the copy has the state after a crash.
async fn take_snapshot(rig: &mut Rig, node: &str) {
    catch_up(rig, node).await;
    rig.kill(node).await;
    copy(&rig.data_dir(node), &rig.data_dir(&format!("{node}.copy")));
    rig.start(&[node]).await;
}

fn roll_back(rig: &Rig, node: &str) {
    lose_disk(rig, node);
    copy(&rig.data_dir(&format!("{node}.copy")), &rig.data_dir(node));
}

#[tokio::test]
async fn replica_on_an_old_copy_halts_and_rejoins_with_an_empty_disk() {
    let mut rig = rig(3, 3);
    rig.start(&NODES).await;
    let mut load = Load::start(&rig);
    take_snapshot(&mut rig, "n3").await;
    rig.cli("n1").ok("transfer-leader n1").await;
    load.make_progress().await;
    catch_up(&rig, "n3").await;
    rig.kill("n3").await;

    let lost = ["the journal has lost acknowledged entry", "empty journal"];
    roll_back(&rig, "n3");
    rig.spawn("n3");
    assert_contains(&rig.failure("n3").await, &lost);

    // The new leader knows nothing of the lost acknowledgments.
    rig.cli("n1").ok("transfer-leader n2").await;
    rig.spawn("n3");
    assert_contains(&rig.failure("n3").await, &lost);

    lose_disk(&rig, "n3");
    rig.start(&["n3"]).await;
    wait_for_voters(&rig, &["n3", "n1", "n2"]).await;
    rig.kill("n3").await;
    roll_back(&rig, "n3");
    rig.spawn("n3");

    let replaced = ["the leader expects a different journal", "empty journal"];
    assert_contains(&rig.failure("n3").await, &replaced);

    lose_disk(&rig, "n3");
    rig.start(&["n3"]).await;
    wait_for_voters(&rig, &["n3", "n1", "n2"]).await;
    load.make_progress().await;
    load.finish(&rig, "n3").await;
}

/// Returns the term and the index of the last event of a stopped node.
async fn last_entry(rig: &Rig, node: &str) -> [u64; 2] {
    let line = format!(
        "journal dump {} greenroom.events",
        rig.data_dir(node).display()
    );
    let dump = Cli::default().ok(&line).await;
    let last = dump.lines().last().expect("an entry");
    let last: Value = serde_json::from_str(last).expect("each line is JSON");
    ["term", "index"].map(|field| last[field].as_u64().expect(field))
}

#[tokio::test]
async fn new_cluster_is_forced_from_the_newest_snapshot() {
    let mut rig = rig(3, 3);
    rig.start(&NODES).await;
    take_snapshot(&mut rig, "n2").await;

    let mut load = Load::start(&rig);
    load.make_progress().await;
    let written = load.finish(&rig, "n1").await;
    take_snapshot(&mut rig, "n3").await;
    assert_eq!(rig.increment("n1", "c0", "lost").await, written[0] + 1);

    let lost_tokens = tokens(&rig, "n1").await;
    for node in NODES {
        rig.kill(node).await;
        lose_disk(&rig, node);
    }

    assert!(last_entry(&rig, "n3.copy").await > last_entry(&rig, "n2.copy").await);
    fs::rename(rig.data_dir("n3.copy"), rig.data_dir("n3")).unwrap();
    Cli::default().ok(&force_new_cluster(&rig, "n3", 1)).await;
    rig.settings.insert("cluster.id", "1".to_owned());
    rig.start(&NODES).await;
    wait_for_voters(&rig, &NODES).await;
    assert_eq!(counts(&rig, "n1").await, written);
    assert_risen(&lost_tokens, &tokens(&rig, "n1").await);
}
