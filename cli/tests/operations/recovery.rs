//! The procedures of the operations guide for backups and for a lost majority.

use std::fs;

use greenroom_harness::http::send;
use greenroom_harness::load::{Load, counts, rig};
use greenroom_harness::{Cli, Rig, assert_contains};
use greenroom_support::wait::eventually;
use serde_json::{Value, json};

const OLD: [&str; 3] = ["n1", "n2", "n3"];
const NEW: [&str; 3] = ["n4", "n5", "n6"];

/// Waits until `voters` are the only members of every log, and all of them vote.
pub(crate) async fn wait_for_voters(rig: &Rig, voters: &[&str]) {
    let expected = voters.iter().map(|name| (*name, "voter"));
    let expected = Value::from_iter(expected);
    let cli = rig.cli(voters[0]);
    let is_complete = async || {
        let status = cli.json("status").await;
        let mut logs = status["logs"].as_object().expect("the logs").values();
        logs.all(|log| log["members"] == expected && log["is_reconfiguring"] == false)
    };
    eventually(&format!("the voters are {voters:?}"), is_complete).await;
}

/// Takes a lock, and returns its token followed by the leadership epoch of each log.
pub(crate) async fn tokens(rig: &Rig, node: &str) -> Vec<u64> {
    let client = reqwest::Client::builder()
        .no_proxy()
        .tls_certs_only([])
        .build();
    let client = client.expect("an HTTP client");
    let url = format!("http://{}/locks/a", rig.nodes[node].http);
    let mut tokens = Vec::new();
    let is_locked = async || {
        tokens.extend(send(client.post(&url)).await.1.parse::<u64>());
        !tokens.is_empty()
    };

    eventually("the lock is taken", is_locked).await;

    // On etcd, the term is 0 while no leader is known.
    let has_terms = async || {
        let status = rig.cli(node).json("status").await;
        let logs = status["logs"].as_object().expect("the logs").values();
        tokens.truncate(1);
        tokens.extend(logs.map(|log| log["term"].as_u64().expect("a term")));
        !tokens.contains(&0)
    };
    eventually("each log has a term", has_terms).await;

    tokens
}

#[track_caller]
pub(crate) fn assert_risen(before: &[u64], after: &[u64]) {
    let have_risen = before.len() == after.len() && before.iter().zip(after).all(|(a, b)| a < b);
    assert!(have_risen, "expected {after:?} above {before:?}");
}

async fn kill_all(rig: &mut Rig, nodes: &[&str]) {
    for node in nodes {
        rig.kill(node).await;
    }
}

pub(crate) fn lose_disk(rig: &Rig, node: &str) {
    fs::remove_dir_all(rig.data_dir(node)).expect("remove the data directory");
}

fn backup_file(rig: &Rig) -> String {
    rig.dir.path().join("backup").display().to_string()
}

/// Restores the backup for `node`, and configures the new cluster ID.
async fn restore(rig: &mut Rig, node: &str, id: u8) {
    let file = backup_file(rig);
    let dir = rig.data_dir(node);
    let target = format!("--data-dir {} --cluster-id {id}", dir.display());
    let line = format!("backup restore {file} --node {node} {target}");
    let output = Cli::default().ok(&line).await;
    assert_contains(
        &output,
        &["greenroom.events", &format!("cluster.id = {id}")],
    );

    rig.settings.insert("cluster.id", id.to_string());
}

pub(crate) fn force_new_cluster(rig: &Rig, node: &str, id: u8) -> String {
    let dir = rig.data_dir(node);
    format!(
        "force-new-cluster --data-dir {} --cluster-id {id}",
        dir.display()
    )
}

async fn check_damaged_copies_are_refused(rig: &Rig) {
    let cli = Cli::default();
    let intact = fs::read(backup_file(rig)).expect("read the backup");
    let mut flipped = intact.clone();
    flipped[intact.len() / 2] ^= 1;

    let copies = [
        (&flipped[..], "is corrupt"),
        (&intact[..intact.len() - 1], "is truncated"),
        (b"PGDMP and the rest of a dump", "pg_restore"),
    ];

    let path = rig.dir.path().join("damaged");
    let dir = rig.data_dir("unused");
    for (bytes, problem) in copies {
        fs::write(&path, bytes).expect("write the copy");
        let file = path.display();
        let target = dir.display();
        cli.fails(&format!("backup verify {file}"), &[problem])
            .await;

        let line = format!("backup restore {file} --node n4 --data-dir {target} --cluster-id 1");
        cli.fails(&line, &[problem]).await;
        assert_eq!(fs::read_dir(&dir).expect("list the directory").count(), 0);
    }
}

#[tokio::test]
async fn backup_under_load_is_restored_twice_with_other_names_and_sizes() {
    let mut rig = rig(6, 3);
    rig.start(&OLD).await;
    let mut load = Load::start(&rig);
    let file = backup_file(&rig);
    load.make_progress().await;

    let before = load.acknowledged();
    let saved = rig.cli("n2").json(&format!("backup save {file}")).await;
    let after = load.acknowledged();
    assert_eq!(
        Cli::default().json(&format!("backup verify {file}")).await,
        saved
    );

    let status = rig.cli("n2").json("status").await;
    let logs = status["logs"].as_object().unwrap().keys().cloned();
    assert_eq!(saved["current_logs"], Value::from_iter(logs));

    rig.cli("n2")
        .fails(
            &format!("backup save {}", rig.data_dir("n2").display()),
            &["not a regular file"],
        )
        .await;

    let local = rig
        .cli("n2")
        .json(&format!("backup save --local {file}.local"))
        .await;
    assert_eq!(local["current_logs"].as_array().unwrap().len(), 0);

    check_damaged_copies_are_refused(&rig).await;
    load.make_progress().await;
    load.finish(&rig, "n1").await;

    let original_tokens = tokens(&rig, "n1").await;
    kill_all(&mut rig, &OLD).await;

    restore(&mut rig, "n5", 1).await;
    rig.set_voters(&NEW);
    rig.start(&NEW).await;
    wait_for_voters(&rig, &NEW).await;

    let restored = counts(&rig, "n4").await;
    for ((count, before), after) in restored.into_iter().zip(before).zip(after) {
        // One more increment may have been committed but not yet acknowledged.
        assert!(
            (before..=after + 1).contains(&count),
            "{count}, not {before} to {after}"
        );
    }

    assert_eq!(rig.increment("n6", "c0", "new").await, restored[0] + 1);
    let first_tokens = tokens(&rig, "n6").await;
    assert_risen(&original_tokens, &first_tokens);

    kill_all(&mut rig, &NEW).await;

    fs::remove_dir_all(rig.data_dir("n1").join("replicated")).unwrap();
    restore(&mut rig, "n1", 2).await;
    rig.set_voters(&["n1"]);
    rig.start(&["n1"]).await;
    assert_eq!(counts(&rig, "n1").await, restored);
    assert_risen(&first_tokens, &tokens(&rig, "n1").await);
}

#[tokio::test]
async fn survivor_grows_back_to_three_and_refuses_the_old_nodes() {
    let mut rig = rig(3, 3);
    rig.start(&OLD).await;
    let mut load = Load::start(&rig);
    load.make_progress().await;

    let written = load.finish(&rig, "n3").await;
    let old_tokens = tokens(&rig, "n3").await;

    // This waits until the survivor has every acknowledged write.
    rig.cli("n3")
        .ok(&format!("backup save {}", backup_file(&rig)))
        .await;
    kill_all(&mut rig, &["n1", "n2"]).await;
    lose_disk(&rig, "n2");

    let line = format!("backup save --force {}", backup_file(&rig));
    rig.cli("n3")
        .fails(&line, &["cannot back up the log"])
        .await;

    let cli = Cli::default();
    let force = force_new_cluster(&rig, "n3", 1);
    cli.fails(&force, &["stop its node first"]).await;
    rig.kill("n3").await;
    assert_eq!(cli.json(&force).await["cluster_id"], 1);

    cli.fails(&force, &["cluster ID 1 is too low"]).await;

    // The host of n1 comes back with its old data and configuration.
    rig.spawn("n1");
    rig.settings.insert("cluster.id", "1".to_owned());
    rig.start(&["n3", "n2"]).await;

    for node in ["n1", "n3"] {
        let is_logged = async || rig.log(node).contains("with cluster.id 1");
        eventually("the refused connection is logged", is_logged).await;
    }

    wait_for_voters(&rig, &["n2", "n3"]).await;
    assert_eq!(
        rig.cli("n3")
            .json("members")
            .await
            .as_array()
            .unwrap()
            .len(),
        2
    );
    assert_eq!(rig.get("n1", "/readyz").await.0, 503);

    rig.kill("n1").await;
    rig.spawn("n1");
    let is_refused = async || {
        rig.log("n1")
            .contains("the data is from the cluster with ID 0")
    };
    eventually("the old data is refused", is_refused).await;
    rig.kill("n1").await;

    fs::remove_dir_all(rig.data_dir("n1").join("replicated")).unwrap();
    rig.start(&["n1"]).await;
    wait_for_voters(&rig, &OLD).await;
    rig.kill("n3").await;
    assert_eq!(counts(&rig, "n1").await, written);
    assert_risen(&old_tokens, &tokens(&rig, "n1").await);
}

/// Starts `first`, which has the recovered data, and makes the empty `others` voters.
async fn grow_by_discovery(rig: &mut Rig, first: &str, others: [&str; 2]) {
    rig.start(&[first]).await;
    rig.start(&others).await;

    for node in others {
        rig.cli(first).ok(&format!("voter add {node}")).await;
    }
    wait_for_voters(rig, &[first, others[0], others[1]]).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn cluster_with_expected_voters_is_restored_and_then_forced_slow() {
    let mut rig = rig(6, 0);
    let discover = |rig: &mut Rig, nodes: [&str; 3]| {
        let seeds = nodes.map(|node| rig.nodes[node].address.to_string());
        rig.settings.insert("discovery.addresses", seeds.join(","));
    };
    rig.settings
        .insert("cluster.expected_voters", "3".to_owned());
    discover(&mut rig, OLD);
    rig.start(&OLD).await;
    assert_eq!(rig.increment("n1", "a", "1").await, 1);

    let save = format!("backup save --force {}", backup_file(&rig));
    rig.cli("n1").ok(&save).await;
    kill_all(&mut rig, &OLD).await;

    restore(&mut rig, "n6", 1).await;
    discover(&mut rig, NEW);
    grow_by_discovery(&mut rig, "n6", ["n4", "n5"]).await;
    assert_eq!(rig.increment("n4", "a", "2").await, 2);

    rig.cli("n4").ok(&save).await;
    kill_all(&mut rig, &NEW).await;

    lose_disk(&rig, "n5");
    lose_disk(&rig, "n6");
    Cli::default().ok(&force_new_cluster(&rig, "n4", 2)).await;
    rig.settings.insert("cluster.id", "2".to_owned());
    grow_by_discovery(&mut rig, "n4", ["n5", "n6"]).await;
    assert_eq!(rig.increment("n5", "a", "3").await, 3);
}

/// Starts n1, sets the counter `visits` to 1, saves a backup, and destroys the node.
async fn back_up_and_lose_n1(rig: &mut Rig) {
    rig.start(&["n1"]).await;
    assert_eq!(rig.increment("n1", "visits", "a").await, 1);

    let save = format!("backup save {}", backup_file(rig));
    rig.cli("n1").ok(&save).await;
    rig.kill("n1").await;
    lose_disk(rig, "n1");
}

#[tokio::test]
async fn nodes_that_start_before_the_restore_wait_for_it() {
    let mut rig = rig(3, 1);
    back_up_and_lose_n1(&mut rig).await;

    rig.set_voters(&OLD);
    rig.settings.insert("cluster.id", "1".to_owned());

    for node in OLD {
        rig.spawn(node);
    }

    let is_waiting = async || rig.log("n2").contains("such as a restored node");
    eventually("n2 waits for the data", is_waiting).await;
    assert_eq!(rig.cli("n2").json("status").await["logs"], json!({}));

    rig.kill("n1").await;
    lose_disk(&rig, "n1");
    restore(&mut rig, "n1", 1).await;
    rig.start(&["n1"]).await;
    wait_for_voters(&rig, &OLD).await;
    assert_eq!(rig.increment("n2", "visits", "b").await, 2);
}

#[tokio::test]
async fn discovered_nodes_refuse_a_second_recovery_and_join_the_first() {
    let mut rig = rig(2, 0);
    let addresses = ["n1", "n2"].map(|node| rig.nodes[node].address.to_string());
    back_up_and_lose_n1(&mut rig).await;

    rig.settings.extend([
        ("cluster.expected_voters", "3".to_owned()),
        ("discovery.addresses", addresses.join(",")),
    ]);

    for node in ["n1", "n2"] {
        restore(&mut rig, node, 1).await;
        rig.spawn(node);
    }

    let is_refused = async || (rig.log("n1") + &rig.log("n2")).contains("recovered separately");
    eventually("a node notices the other", is_refused).await;
    kill_all(&mut rig, &["n1", "n2"]).await;

    lose_disk(&rig, "n2");
    rig.start(&["n1", "n2"]).await;
    let is_voter = async || rig.cli("n1").run("voter add n2").await.is_ok();
    eventually("n2 is a voter", is_voter).await;
    assert_eq!(rig.increment("n2", "visits", "b").await, 2);
}
