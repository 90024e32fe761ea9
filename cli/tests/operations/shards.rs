//! The procedure that moves shards to a new database.

use greenroom_harness::load::{Load, rig};
use greenroom_support::postgres::Server;
use rustix::process::Signal;

const NODES: [&str; 2] = ["n1", "n2"];

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn cluster_grows_to_a_second_database() {
    let servers = [(); 2].map(|()| Server::start_with_options("-c fsync=off").unwrap());
    let [source, target] = servers.each_ref().map(Server::connection_string);
    let mut rig = rig(2, 1);
    rig.settings.insert("postgres.url", source.clone());
    rig.start(&NODES).await;

    let mut load = Load::start(&rig);
    load.make_progress().await;

    let cli = rig.cli("n1").env("GREENROOM_SOURCE_URL", &source);
    let cli = cli.env("GREENROOM_TARGET_URL", &target);
    let command = |shards| format!("shards move {shards} --cluster-name greenroom");
    cli.fails(
        &command("0-7"),
        &["the source database", "their upper part"],
    )
    .await;
    assert!(cli.json(&command("8-15")).await["copied"].as_u64() > Some(0));

    let list = format!(
        "[{{ url = {source:?}, shards = '0-7' }}, {{ url = {target:?}, shards = '8-15' }}]"
    );
    rig.settings.remove("postgres.url");
    rig.settings.insert("postgres.databases", list);

    for node in ["n2", "n1"] {
        rig.stop(node, Signal::TERM).await;
    }

    rig.start(&NODES).await;
    load.make_progress().await;
    load.finish(&rig, "n2").await;
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn cluster_on_postgres_alone_moves_with_its_logs_and_terms() {
    let servers = [(); 2].map(|()| Server::start_with_options("-c fsync=off").unwrap());
    let [source, target] = servers.each_ref().map(Server::connection_string);
    let mut rig = rig(2, 0);
    rig.settings.insert("postgres.url", source.clone());
    rig.start(&NODES).await;

    let mut load = Load::start(&rig);
    load.make_progress().await;

    let term = |server: &Server| {
        let query = "SELECT min(term) FROM greenroom_greenroom.greenroom_leaders";
        server.query(query).parse::<u64>().unwrap()
    };
    let before = term(&servers[0]);

    let cli = rig.cli("n1").env("GREENROOM_SOURCE_URL", &source);
    let cli = cli.env("GREENROOM_TARGET_URL", &target);
    cli.ok("shards move 0-15 --cluster-name greenroom").await;

    rig.settings.insert("postgres.url", target);
    for node in NODES {
        rig.kill(node).await;
    }

    rig.start(&NODES).await;
    load.make_progress().await;
    load.finish(&rig, "n2").await;
    assert!(term(&servers[1]) > before);
}
