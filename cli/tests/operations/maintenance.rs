//! The procedures of the operations guide that keep the cluster serving, each under load.

use std::fs;
use std::net::TcpListener;
use std::time::Duration;

use greenroom_harness::load::{Load, rig};
use greenroom_harness::{Cli, Rig};
use greenroom_support::wait::eventually;
use greenroom_support::{etcd, postgres};
use rustix::process::Signal;
use tokio::time::sleep;

use crate::recovery::{lose_disk, wait_for_voters};

const FIRST: [&str; 3] = ["n1", "n2", "n3"];
const ADDED: [&str; 4] = ["n4", "n5", "n6", "n7"];

async fn terminate(rig: &mut Rig, node: &str) {
    assert!(
        rig.stop(node, Signal::TERM).await,
        "{node} should exit with 0"
    );
}

/// Restarts each of three nodes, and then scales to seven nodes and back.
async fn restart_and_scale(rig: &mut Rig) {
    rig.start(&FIRST).await;
    let mut load = Load::start(rig);
    load.make_progress().await;

    // Draining is optional, and an orchestrator only sends the signal.
    rig.cli("n2").ok("drain n1").await;
    for node in FIRST {
        terminate(rig, node).await;
        rig.start(&[node]).await;
        load.make_progress().await;
    }

    rig.start(&ADDED).await;
    for node in ADDED {
        let has_shards = async || rig.cli(node).json("status").await["shards"] != 0;
        eventually("the new node has shards", has_shards).await;
    }

    load.make_progress().await;
    for node in ADDED {
        terminate(rig, node).await;
    }

    load.make_progress().await;
    load.finish(rig, "n1").await;
}

async fn wait_until_removed_nodes_are_not_dialed(rig: &Rig) {
    let mut listeners = Vec::new();
    for node in ADDED {
        let listener = TcpListener::bind(rig.nodes[node].address).expect("the address is free");
        listener
            .set_nonblocking(true)
            .expect("configure the listener");
        listeners.push(listener);
    }

    let is_quiet = async || {
        sleep(Duration::from_secs(3)).await;
        let attempts = listeners
            .iter()
            .flat_map(|listener| listener.incoming().map_while(Result::ok));
        attempts.count() == 0
    };
    eventually("no node dials a removed one", is_quiet).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn rolling_restart_and_scaling_lose_nothing_on_embedded_raft_slow() {
    let mut rig = rig(7, 3);
    restart_and_scale(&mut rig).await;
    wait_for_voters(&rig, &FIRST).await;
    wait_until_removed_nodes_are_not_dialed(&rig).await;
}

#[tokio::test]
#[ignore = "requires etcd and PostgreSQL, and examples that are built with the etcd feature"]
async fn rolling_restart_and_scaling_lose_nothing_on_etcd_and_postgres() {
    let etcd = etcd::Server::start();
    let database = postgres::Server::start().unwrap();
    let mut rig = Rig::new(7, 0);
    rig.settings.insert("etcd.endpoints", etcd.url().to_owned());
    rig.settings
        .insert("postgres.url", database.connection_string());
    restart_and_scale(&mut rig).await;
    wait_until_removed_nodes_are_not_dialed(&rig).await;

    let save = format!("backup save {}", rig.dir.path().join("backup").display());
    rig.cli("n1").fails(&save, &["etcdctl snapshot save"]).await;
    rig.cli("n1")
        .fails(&format!("{save} --local"), &["pg_dump"])
        .await;
}

#[tokio::test]
async fn crashed_node_lost_disk_and_lost_voter_are_replaced() {
    let mut rig = rig(4, 3);
    rig.start(&FIRST).await;
    let mut load = Load::start(&rig);
    load.make_progress().await;
    rig.kill("n2").await;
    rig.start(&["n2"]).await;

    rig.kill("n1").await;
    lose_disk(&rig, "n1");
    rig.start(&["n1"]).await;
    wait_for_voters(&rig, &FIRST).await;
    load.make_progress().await;

    // The remaining quorum needs the vote of the node whose disk was lost.
    rig.kill("n3").await;
    let cli = rig.cli("n1");
    let voters = ["n1", "n2", "n4"];
    let is_removed = async || cli.run("members remove n3").await.is_ok();
    eventually("the lost voter is down and removed", is_removed).await;
    rig.set_voters(&voters);
    rig.start(&["n4"]).await;
    wait_for_voters(&rig, &voters).await;

    for node in ["n1", "n2"] {
        terminate(&mut rig, node).await;
        rig.start(&[node]).await;
    }

    load.make_progress().await;
    load.finish(&rig, "n4").await;
}

/// Installs the certificates from the directory `issuer`, and the CAs from those in `trusted`.
fn install_certificates(rig: &Rig, issuer: &str, trusted: &[&str]) {
    let dir = rig.dir.path();
    let read = |issuer, file: &str| fs::read(dir.join(issuer).join(file)).expect("read a PEM file");
    let write = |file: &str, contents| fs::write(dir.join(file), contents).expect("write it");
    for file in FIRST
        .iter()
        .flat_map(|node| [format!("{node}.pem"), format!("{node}.key")])
    {
        write(&file, read(issuer, &file));
    }

    write(
        "ca.pem",
        trusted.iter().flat_map(|ca| read(ca, "ca.pem")).collect(),
    );
}

#[tokio::test]
#[ignore = "slow"]
async fn certificates_and_their_ca_are_replaced_slow() {
    let mut rig = rig(3, 3);
    for issuer in ["old", "new"] {
        let dir = rig.dir.path().join(issuer);
        Cli::default()
            .ok(&format!("certs n1 n2 n3 --dir {}", dir.display()))
            .await;
    }

    let tls = [
        ("tls.certificate", "{node}.pem"),
        ("tls.key", "{node}.key"),
        ("tls.ca", "ca.pem"),
    ];
    rig.settings
        .extend(tls.map(|(key, file)| (key, file.to_owned())));
    install_certificates(&rig, "old", &["old"]);
    rig.start(&FIRST).await;

    let mut load = Load::start(&rig);
    let steps: [(_, &[_]); 3] = [
        ("old", &["old", "new"]),
        ("new", &["old", "new"]),
        ("new", &["new"]),
    ];

    for (issuer, trusted) in steps {
        let reloads = |rig: &Rig, node| rig.log(node).matches("TLS credentials reloaded").count();
        let before = ["n1", "n2"].map(|node| (node, reloads(&rig, node)));
        install_certificates(&rig, issuer, trusted);

        let have_reloaded = async || {
            before
                .iter()
                .all(|(node, count)| reloads(&rig, node) > *count)
        };
        eventually("the nodes have reloaded their files", have_reloaded).await;

        // Only new connections use the new files.
        terminate(&mut rig, "n3").await;
        rig.start(&["n3"]).await;
        load.make_progress().await;
    }

    let dir = rig.dir.path().display();
    let admin = rig.nodes["n1"].admin;
    let cli = Cli::at(&format!("https://{admin}"));
    let status = format!("status --no-verify-hostname --ca {dir}/new/ca.pem");
    let has_reloaded = async || cli.run(&status).await.is_ok();
    eventually("the admin API has the new certificate", has_reloaded).await;

    // The admin API also keeps its certificate if the node refuses the files.
    install_certificates(&rig, "old", &["new"]);
    let is_refused = async || rig.log("n1").contains("failed to reload TLS credentials");
    eventually("the files are refused", is_refused).await;
    cli.ok(&status).await;
    load.finish(&rig, "n3").await;
}
