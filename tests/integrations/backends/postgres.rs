//! Entities and journals in PostgreSQL, with embedded Raft.

use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use greenroom_support::wait::eventually;

use greenroom::cluster::{Cluster, ClusterBuilder};
use greenroom::unstable::journal::{JournalExt, WriteBatch};
use greenroom_support::postgres::Server;
use tempfile::TempDir;
use tokio::time::timeout;
use tokio_postgres::{Client, NoTls};

use crate::orders::Services;
use crate::shop::{
    Counter, CounterCalls as _, Deployment, VOTERS, add, assert_contains, counters, refusal,
    sole_voter, start, stop, wait_until_ready,
};

/// A name that needs quoting in SQL.
const NAME: &str = "Tea \"n' cake\"";

fn server() -> Server {
    Server::start_with_options("-c fsync=off").expect("PostgreSQL is installed")
}

fn node(dir: &Path, name: &str) -> ClusterBuilder {
    sole_voter(Cluster::builder().data_dir(dir).cluster_name(name))
}

async fn connect(server: &Server) -> Client {
    let connected = tokio_postgres::connect(&server.connection_string(), NoTls).await;
    let (client, connection) = connected.expect("a connection");
    tokio::spawn(connection);
    client
}

/// Appends a record to the node's journal, and returns the number of records.
async fn count_run(cluster: &Cluster) -> u64 {
    let journal = cluster.journal("runs").expect("the node has a name");
    let runs = journal.read_all(0).await.expect("read the journal").len() as u64;
    let mut batch = WriteBatch::default();
    batch.put(0, runs, Vec::new());
    journal.write(batch).await.expect("write the journal");

    runs + 1
}

/// Returns the error with which a node that has started is refused its entities.
async fn late_refusal(builder: ClusterBuilder) -> String {
    let cluster = start(builder).await;
    let counters = cluster.durable(|_| Counter);
    let counters = timeout(Duration::from_secs(60), counters).await;
    let counters = counters.expect("the node is refused in time");
    assert!(counters.is_err(), "the entities have started");

    let failure = timeout(Duration::from_secs(60), cluster.system().failed()).await;
    let _ = cluster.system().shutdown().await;
    failure.expect("the system has failed").to_string()
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn data_survives_restarts_and_clusters_do_not_share_it() {
    let server = server();
    let dir = TempDir::new().unwrap();
    for (index, name, run) in [(0, NAME, 1), (1, "other", 1), (0, NAME, 2)] {
        let data = dir.path().join(index.to_string());
        let cluster = start(node(&data, name).postgres(server.connection_string())).await;
        assert_eq!(add(&counters(&cluster).await, "runs", 1).await, run);
        assert_eq!(count_run(&cluster).await, run);

        stop(&cluster).await;
        assert!(!data.join("local").exists());
    }

    // A cluster with new logs gets the entities only after the remedy that the error gives.
    let new_logs = || node(&dir.path().join("2"), "other").postgres(server.connection_string());
    let error = late_refusal(new_logs()).await;
    assert_contains(&error, &["`postgres.url`", "a cluster with other logs"]);

    let remedy = error.split('`').find(|part| part.starts_with("UPDATE"));
    let client = connect(&server).await;
    client.batch_execute(remedy.unwrap()).await.unwrap();

    let cluster = start(new_logs()).await;
    assert_eq!(add(&counters(&cluster).await, "runs", 1).await, 2);

    stop(&cluster).await;
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn three_nodes_deliver_messages_and_outlast_a_database_restart() {
    let server = server();
    let mut deployment = Deployment::default();
    let url = server.connection_string();

    // The nodes race to create the schema.
    let nodes = join_all(VOTERS.map(|name| start(deployment.builder(name).postgres(&url)))).await;
    let handles = join_all(nodes.iter().map(counters)).await;

    for node in &nodes {
        assert_eq!(count_run(node).await, 1, "nodes share a journal");
    }

    let forward = handles[0].get("ann").forward("bob".to_owned(), 5);
    forward.timeout(Duration::from_secs(60)).await.unwrap();
    eventually("bob has it", async || add(&handles[1], "bob", 0).await == 5).await;
    wait_until_ready(&nodes).await;

    server.kill();
    let problem = nodes[0].readiness().await.unwrap_err().to_string();
    assert_contains(&problem, &["PostgreSQL"]);

    server.start_process();
    wait_until_ready(&nodes).await;
    assert_eq!(add(&handles[2], "bob", 1).await, 6);
    assert_eq!(count_run(&nodes[0]).await, 2);

    // A new node has no record of its own, and would otherwise host empty entities.
    let error = late_refusal(deployment.builder("n4")).await;
    assert_contains(&error, &["`postgres.url`: the data is in the PostgreSQL"]);

    join_all(nodes.iter().map(|node| node.system().shutdown())).await;
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn changing_the_storage_is_refused() {
    let server = server();
    let dir = TempDir::new().unwrap();
    let url = server.connection_string();
    let embedded = || node(&dir.path().join("embedded"), "embedded");
    stop(&start(embedded()).await).await;
    assert_contains(
        &refusal(embedded().postgres(&url)).await,
        &["the data is in the replicated logs", "first start"],
    );

    stop(&start(embedded()).await).await;

    let shop = || node(&dir.path().join("shop"), "shop");
    stop(&start(shop().postgres(&url)).await).await;
    let empty_database = url.replace("dbname=postgres", "dbname=template1");
    let error = refusal(shop()).await;
    assert_contains(&error, &["`postgres.url`: the data is in the PostgreSQL"]);

    let error = refusal(shop().postgres(empty_database)).await;
    assert_contains(&error, &["`postgres.url`", "it is empty"]);

    stop(&start(shop().postgres(&url)).await).await;
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn finished_sagas_are_found_after_a_restart_and_then_leave_no_rows() {
    let server = server();
    let dir = TempDir::new().unwrap();
    let mut services = Services::default();
    let builder = || node(dir.path(), "shop").postgres(server.connection_string());
    for (retention, numbers) in [(None, 0..40), (None, 0..40), (Some(Duration::ZERO), 40..80)] {
        let cluster = start(builder()).await;
        services.retention = retention;
        let orders = services.orders(&cluster, 1).await;
        let runs = numbers.map(|order| orders.run(order.to_string(), order));
        assert!(join_all(runs).await.iter().all(Result::is_ok));

        // The outcomes and the logs, whose keys have the byte 0xff after the ID.
        let query = r"SELECT DISTINCT split_part(encode(key, 'escape'), '\377', 1)
            FROM greenroom_shop.greenroom_records WHERE get_byte(key || '\x0000', 2) = 3
            AND get_byte(key, 0) = 7";
        let client = connect(&server).await;
        let has_expired = async || client.query(query, &[]).await.unwrap().len() == 40;
        eventually("only the retained sagas have rows", has_expired).await;
        stop(&cluster).await;
    }

    services.check();
}

#[tokio::test]
async fn unusable_settings_are_refused_without_the_password() {
    let dir = TempDir::new().unwrap();
    let with = |url| node(dir.path(), "shop").env([("GREENROOM__POSTGRES__URL", url)]);
    for (url, expected) in [
        ("mysql://ann:hunter2@db/shop", "must start with postgres://"),
        ("postgres://ann:hunter2@db/shop?sslmod=require", "sslmod"),
        ("postgres://ann:hunter2@127.0.0.1:1/shop", "the server runs"),
    ] {
        assert!(!format!("{:?}", with(url)).contains("hunter2"));
        let error = refusal(with(url)).await;
        assert_contains(&error, &["`postgres.url`", expected]);
        assert!(!error.contains("hunter2"), "{error}");
    }

    let long_name = node(&dir.path().join("long"), &"n".repeat(54)).postgres("host=db");
    assert_contains(&refusal(long_name).await, &["`cluster.name`", "53 bytes"]);
}
