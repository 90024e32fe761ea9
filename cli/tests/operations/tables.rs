//! Disks that fill up with entities, and tables that decay.

#![cfg(target_os = "linux")]

use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use futures::{StreamExt, stream};
use greenroom_harness::http::send;
use greenroom_harness::load::{Load, rig};
use greenroom_harness::{Rig, assert_contains};
use greenroom_support::wait::eventually;
use reqwest::Method;
use tokio::io::AsyncReadExt;
use tokio::process::{Child, Command};
use tokio::time::sleep;

use crate::recovery::wait_for_voters;

const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// Enough for the first snapshot, which follows 32 MiB of commands.
const BLOBS: Range<u32> = 0..560;

const REPAIRED: &str = "the damaged state is repaired";

fn rig_with_blobs(voters: usize) -> Rig {
    let mut rig = rig(voters, voters);
    rig.env.insert("BLOBS", "1".to_owned());
    rig
}

/// Sends one request for each of the blobs `numbers` to `n1`, and repeats none.
async fn request(rig: &Rig, method: Method, numbers: Range<u32>) -> Vec<(u16, String)> {
    let requests = stream::iter(numbers).map(|number| {
        let url = format!("http://{}/blobs/{number}", rig.nodes["n1"].http);
        send(rig.client.request(method.clone(), url))
    });
    requests.buffered(8).collect().await
}

async fn expect(rig: &Rig, method: Method, numbers: Range<u32>, body: &str) {
    for response in request(rig, method, numbers).await {
        assert_eq!(response, (200, body.to_owned()));
    }
}

async fn fill(rig: &Rig) {
    let is_served = async || rig.get("n1", "/blobs/0").await.0 == 200;
    eventually("the blobs have a host", is_served).await;
    expect(rig, Method::PUT, BLOBS, "").await;
}

fn files_in(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let files = entries.flat_map(|entry| match entry.path() {
        path if path.is_dir() => files_in(&path),
        path => vec![path],
    });
    files.collect()
}

/// Waits until `node` has one snapshot, which links a table, and returns that table.
async fn linked_table(rig: &Rig, node: &str) -> PathBuf {
    let is_table = |path: &PathBuf| {
        let is_linked = fs::metadata(path)
            .is_ok_and(|metadata| metadata.nlink() > 1 && metadata.len() > 4 << 20);
        is_linked
            && path
                .parent()
                .is_some_and(|dir| dir.join("manifest").exists())
    };

    let state = rig.data_dir(node).join("replicated/state");
    let mut table = None;
    let has_table = async || {
        let files = files_in(&state);
        let snapshots = files
            .iter()
            .filter(|file| file.ends_with("manifest"))
            .count();

        // A snapshot that is being written, or is due, would replace this one.
        sleep(Duration::from_secs(1)).await;
        let is_stable = snapshots == 1 && files == files_in(&state);
        table = files.into_iter().find(is_table);
        is_stable && table.is_some()
    };

    eventually("a snapshot links a table", has_table).await;
    table.expect("the table was found")
}

fn flip_bit(path: &Path, offset: u64) {
    let file = File::options()
        .read(true)
        .write(true)
        .open(path)
        .expect("open the table");
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).expect("read a byte");
    file.write_all_at(&[byte[0] ^ 4], offset)
        .expect("write a byte");
}

async fn wait_for_repairs(rig: &Rig, node: &str, count: usize) {
    let is_repaired = async || rig.log(node).matches(REPAIRED).count() == count;
    eventually(&format!("{node} is repaired"), is_repaired).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_voter_repairs_itself_however_the_damage_is_found() {
    let mut rig = rig_with_blobs(3);
    rig.settings.insert("disk.verify_interval", "1h".to_owned());
    rig.start(&NODES).await;
    fill(&rig).await;

    let cli = rig.cli("n1");
    assert_contains(&cli.ok("verify").await, &["n3", "greenroom.events", "MiB)"]);

    // By reads, after a restart has emptied the caches.
    let table = linked_table(&rig, "n1").await;
    rig.kill("n1").await;
    flip_bit(&table, 2 << 20);
    rig.start(&["n1"]).await;

    for node in ["n2", "n3"] {
        cli.ok(&format!("drain {node}")).await;
    }

    expect(&rig, Method::GET, BLOBS, "intact").await;
    wait_for_repairs(&rig, "n1", 1).await;

    for node in ["n2", "n3"] {
        cli.ok(&format!("drain {node} --undo")).await;
    }

    // By the command, on the leader, while the quorum needs its acknowledgments.
    let mut load = Load::start(&rig);
    rig.kill("n3").await;
    load.make_progress().await;
    cli.ok("transfer-leader n2").await;
    flip_bit(&linked_table(&rig, "n2").await, 2 << 20);

    let error = cli.command("verify --node n2").output().await.unwrap();
    assert_eq!(error.status.code(), Some(1));

    let report = String::from_utf8_lossy(&error.stdout);
    assert_contains(
        &report,
        &["n2/replicated/state", "is corrupt at offset 2097152"],
    );

    wait_for_repairs(&rig, "n2", 1).await;
    load.make_progress().await;

    // At a start, which reads the end of each table.
    let table = files_in(&rig.data_dir("n3").join("replicated/state")).into_iter();
    let tables = table.filter(|path| path.with_file_name("manifest").exists());
    tables.for_each(|table| flip_bit(&table, fs::metadata(&table).unwrap().len() - 20));
    rig.settings.insert("disk.verify_interval", "1s".to_owned());
    rig.settings.insert("disk.verify_rate", "64MiB".to_owned());
    rig.start(&["n3"]).await;
    wait_for_repairs(&rig, "n3", 1).await;

    // In the background.
    load.make_progress().await;
    flip_bit(&linked_table(&rig, "n3").await, 2 << 20);
    wait_for_repairs(&rig, "n3", 2).await;

    // By sending the snapshot to a new voter.
    cli.ok("transfer-leader n1").await;
    flip_bit(&linked_table(&rig, "n1").await, 2 << 20);
    rig.kill("n3").await;
    fs::remove_dir_all(rig.data_dir("n3")).unwrap();
    rig.start(&["n3"]).await;
    wait_for_repairs(&rig, "n1", 2).await;
    wait_for_voters(&rig, &NODES).await;

    load.finish(&rig, "n1").await;
    expect(&rig, Method::GET, BLOBS, "intact").await;
    cli.ok("verify").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn voters_that_are_all_damaged_serve_every_entity_slow() {
    let mut rig = rig_with_blobs(3);
    rig.start(&NODES).await;
    fill(&rig).await;

    let mut tables = Vec::new();
    for node in NODES {
        tables.push(linked_table(&rig, node).await);
    }

    // The restart empties the caches.
    for (node, (table, mib)) in NODES.into_iter().zip(tables.iter().zip(1..)) {
        rig.kill(node).await;
        flip_bit(table, mib << 20);
    }

    rig.start(&NODES).await;
    rig.cli("n1").fails("verify", &["3 of 15 replicas"]).await;
    let mut load = Load::start(&rig);
    load.make_progress().await;
    expect(&rig, Method::GET, BLOBS, "intact").await;
    load.finish(&rig, "n1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_voter_names_the_damaged_file_and_serves_the_other_entities() {
    let mut rig = rig_with_blobs(1);
    rig.start(&["n1"]).await;
    fill(&rig).await;

    let table = linked_table(&rig, "n1").await;
    flip_bit(&table, 2 << 20);
    rig.cli("n1").fails("verify", &["1 of 5 replicas"]).await;

    let advice = [
        "is corrupt at offset 2097152",
        "keep the data directory and restore a backup",
    ];
    assert_contains(&rig.log("n1"), &advice);
    assert_eq!(rig.increment("n1", "visits", "a").await, 1);

    let has_metric = async || {
        let metrics = rig.get("n1", "/metrics").await.1;
        let mut lines = metrics.lines();
        lines.any(|line| line.starts_with("greenroom_raft_damaged") && line.ends_with(" 1"))
    };
    eventually("the metric shows the damage", has_metric).await;

    rig.kill("n1").await;
    let state = rig.data_dir("n1").join("replicated/state");
    let manifests = files_in(&state).into_iter();
    let manifests: Vec<_> = manifests
        .filter(|path| path.ends_with("manifest"))
        .collect();
    manifests.iter().for_each(|manifest| flip_bit(manifest, 0));
    rig.spawn("n1");

    let parts = ["manifest is corrupt", advice[1]];
    assert_contains(&rig.failure("n1").await, &parts);
    assert!(manifests.iter().all(|path| path.exists()));
}

#[tokio::test(flavor = "multi_thread")]
async fn one_voter_in_its_reserve_makes_all_nodes_refuse_more_data() {
    let mut rig = rig_with_blobs(3);
    rig.start(&NODES).await;
    assert_eq!(rig.increment("n1", "visits", "a").await, 1);

    rig.kill("n3").await;
    rig.settings.insert("disk.reserve", "100PiB".to_owned());
    rig.start(&["n3"]).await;

    let url = format!("http://{}/counters/other", rig.nodes["n1"].http);
    let is_refused = async || {
        let (_, body) = send(rig.client.post(&url)).await;
        body.contains("the disk of node n3") && body.contains("`disk.reserve` (100.0 PiB)")
    };
    eventually("an increment is refused", is_refused).await;
    assert_eq!(
        rig.get("n1", "/counters/visits").await,
        (200, "1".to_owned())
    );

    let has_metrics = async || {
        let metrics = rig.get("n3", "/metrics").await.1;
        let has = |name| metrics.contains(&format!("greenroom_disk_{name}_bytes"));
        ["capacity", "available", "reserve"].into_iter().all(has)
    };
    eventually("the free space is reported", has_metrics).await;
    rig.kill("n3").await;
    assert_eq!(rig.increment("n1", "visits", "b").await, 2);
}

/// Puts the data directory of `node` on a file system of `size`, which exists until the result is
/// dropped.
async fn mount_disk(rig: &Rig, node: &str, size: &str) -> Child {
    let path = rig.dir.path().join(format!("{node}.disk"));
    fs::create_dir(&path).expect("create the mount point");
    let script = format!(r#"mount -t tmpfs -o size={size} none "$0" && echo && exec cat"#);
    let mut command = Command::new("unshare");
    command.args(["-rm", "sh", "-c", &script]).arg(&path);
    command.stdin(Stdio::piped()).stdout(Stdio::piped());

    let mut holder = command.kill_on_drop(true).spawn().expect("run unshare");
    let mounted = holder.stdout.as_mut().expect("a pipe").read_u8().await;
    mounted.expect("user namespaces are enabled");

    let root = format!(
        "/proc/{}/root{}",
        holder.id().expect("it runs"),
        path.display()
    );
    symlink(root, rig.data_dir(node)).expect("link the data directory");

    holder
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires user namespaces"]
async fn full_disks_serve_reads_restarts_and_backups_until_deletions_make_room_slow() {
    for size in ["16m", "256m"] {
        let mut rig = rig_with_blobs(3);
        let mut disks = Vec::new();
        for node in NODES {
            disks.push(mount_disk(&rig, node, size).await);
        }

        rig.start(&NODES).await;
        let is_served = async || rig.get("n1", "/blobs/0").await.0 == 200;
        eventually("the blobs have a host", is_served).await;

        let mut stored = 0;
        let refusal = loop {
            let responses = request(&rig, Method::PUT, stored..stored + 8).await;
            match responses.into_iter().find(|(status, _)| *status != 200) {
                Some((_, refusal)) => break refusal,
                None => stored += 8,
            }
        };
        assert_contains(&refusal, &["the store is nearly full", "`disk.reserve`"]);

        for node in NODES {
            rig.kill(node).await;
        }

        rig.start(&NODES).await;
        eventually("the blobs have a host", async || {
            rig.get("n1", "/blobs/0").await.0 == 200
        })
        .await;
        expect(&rig, Method::GET, 0..stored, "intact").await;

        let backup = rig.dir.path().join("backup");
        (rig.cli("n1")
            .ok(&format!("backup save {}", backup.display())))
        .await;
        expect(&rig, Method::DELETE, 0..stored, "").await;

        // Half as much again must fit.
        for number in 0..stored / 2 {
            let is_stored =
                async || request(&rig, Method::PUT, number..number + 1).await[0].0 == 200;
            eventually("writes resume", is_stored).await;
        }

        for node in NODES {
            assert!(!rig.log(node).contains("No space left"), "{node}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires user namespaces"]
async fn repair_waits_until_the_disk_has_room_for_it_slow() {
    let mut rig = rig_with_blobs(3);
    let _disk = mount_disk(&rig, "n3", "256m").await;
    rig.settings.insert("disk.reserve", "40MiB".to_owned());
    rig.start(&NODES).await;
    fill(&rig).await;

    let table = linked_table(&rig, "n3").await;
    let other = rig.data_dir("n3").join("other");
    let space = rustix::fs::statvfs(&table).unwrap();

    // Enough for the reserve, but not for a copy of the state next to it.
    let length = space.f_bavail * space.f_frsize - (56 << 20);
    fs::write(&other, vec![1; length as usize]).unwrap();
    flip_bit(&table, 2 << 20);
    rig.cli("n1").fails("verify", &["1 of 15 replicas"]).await;

    let mut load = Load::start(&rig);
    load.make_progress().await;
    expect(&rig, Method::GET, BLOBS, "intact").await;
    assert_contains(&rig.log("n3"), &["the repair waits for room"]);
    assert!(!rig.log("n3").contains(REPAIRED) && !rig.log("n3").contains("refusing to store"));

    fs::remove_file(other).unwrap();
    wait_for_repairs(&rig, "n3", 1).await;
    load.finish(&rig, "n1").await;
}
