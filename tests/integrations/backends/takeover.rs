//! Sagas and two-phase commit participants in PostgreSQL that move to other nodes.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use greenroom::postgres::Postgres;
use greenroom::saga::AdmissionConfig;
use greenroom::two_phase::{ParticipantKey, PostgresResource, SqlOperation, TwoPhaseConfig};
use greenroom::{ActorResult, System};
use greenroom_support::postgres::Server;
use greenroom_support::wait::eventually;
use serde::{Deserialize, Serialize};
use tokio::runtime::{Builder, Runtime};
use tokio::time::sleep;
use tokio_postgres::{Client, NoTls};

use crate::orders::{Services, check_shipments, start_all};
use crate::shop::{Deployment, VOTERS, start};

fn server() -> Server {
    let options = "-c fsync=off -c max_prepared_transactions=10";
    Server::start_with_options(options).expect("PostgreSQL is installed")
}

async fn connect(server: &Server) -> Client {
    let connected = tokio_postgres::connect(&server.connection_string(), NoTls).await;
    let (client, connection) = connected.expect("connect to PostgreSQL");
    tokio::spawn(connection);
    client
}

async fn count(client: &Client, table: &str) -> i64 {
    let row = client
        .query_one(&format!("SELECT count(*) FROM {table}"), &[])
        .await;
    row.expect("the query succeeds").get(0)
}

/// A runtime for one node, which crashes when this is dropped.
struct Process(Option<Runtime>);

impl Process {
    fn new() -> Self {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build();
        Self(Some(runtime.expect("create a runtime")))
    }

    async fn run<T: Send + 'static>(&self, task: impl Future<Output = T> + Send + 'static) -> T {
        let runtime = self.0.as_ref().expect("only `drop` takes the runtime");
        runtime.spawn(task).await.expect("no panic")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn sagas_outlive_their_node_a_stale_owner_and_a_database_restart() {
    let server = server();
    let mut deployment = Deployment::default();
    let services = Services {
        latency: Duration::from_millis(200),
        ..Services::default()
    };
    services.set_failing(&["ship"]);

    let url = server.connection_string();
    let nodes = join_all(VOTERS.map(|name| start(deployment.builder(name).postgres(&url)))).await;
    let orders = join_all(nodes.iter().map(|node| services.orders(node, 1))).await;

    // A start waits for its partition to get an owner. Those that queue behind it would be refused
    // if that is slow, so admit the whole burst.
    let admission = AdmissionConfig::default().concurrency(40..=40);
    for sagas in &orders {
        sagas.set_admission(&admission).unwrap();
    }

    start_all(&orders[0], 0..40).await;

    // With an equal weight, its random share of the shards can miss all partitions of the sagas.
    let builder = deployment.builder("n4").postgres(&url).weight(1_000);
    let process = Process::new();
    let remote = services.clone();
    process
        .run(async move { remote.orders(&start(builder).await, 1).await })
        .await;

    let has_sagas = async || {
        services
            .attempts
            .lock()
            .iter()
            .any(|attempt| attempt.node == "n4")
    };
    eventually("n4 runs sagas", has_sagas).await;
    drop(process);

    // A former owner that resumes just before its claim fences the rightful one, which must
    // recover instead of ending its system.
    let claim = "UPDATE greenroom_greenroom.greenroom_shards SET token = ~token
        WHERE entity_type = 'greenroom.sagas.orders'";
    assert!(connect(&server).await.execute(claim, &[]).await.unwrap() > 1);

    server.psql(
        "SET search_path = greenroom_greenroom; SET lock_timeout = 0;
        SELECT greenroom_fence_v1(array_agg(writer)) FROM greenroom_writers",
    );
    server.kill();
    server.start_process();
    services.set_failing(&[]);

    let is_idle = async || {
        orders[1]
            .in_flight()
            .await
            .is_ok_and(|sagas| sagas.is_empty())
    };
    eventually("all finish", is_idle).await;
    start_all(&orders[2], 0..40).await;
    check_shipments(&orders[1], 0..40).await;
    assert!(services.check() > 0);

    join_all(nodes.iter().map(|node| node.system().shutdown())).await;
}

/// Inserts a row once the table `gate` has at least this many.
#[derive(Serialize, Deserialize)]
struct Insert(i64);

impl SqlOperation for Insert {
    async fn execute(&self, client: &Client) -> ActorResult {
        while count(client, "gate").await < self.0 {
            sleep(Duration::from_millis(100)).await;
        }
        Ok(client
            .batch_execute("INSERT INTO entries DEFAULT VALUES")
            .await?)
    }
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn participant_finishes_its_transactions_on_another_node() {
    let server = server();
    let mut deployment = Deployment::default();
    let client = connect(&server).await;
    client
        .batch_execute("CREATE TABLE entries (); CREATE TABLE gate ()")
        .await
        .unwrap();

    let postgres = Postgres::new(&server.connection_string()).unwrap();
    let resource = || Arc::new(PostgresResource::<Insert>::new(&postgres));
    let [north, south] = ["north", "south"].map(ParticipantKey::from_static);
    let config = TwoPhaseConfig::default().prepare_timeout(Duration::from_secs(60));
    let mut builder = |name| deployment.builder(name).voters([("n1", "n1:7000")]);
    let node = start(builder("n1").two_phase(config)).await;
    node.participant(&north, resource()).await.unwrap();

    let process = Process::new();
    let lost = (builder("n2"), south.clone(), resource());
    let run_lost = async move {
        let node = lost.0.start(&System::new("shop")).await.unwrap();
        node.participant(&lost.1, lost.2).await.unwrap();
    };
    process.run(run_lost).await;

    let coordinator = node.coordinator().await.unwrap();
    let commit = coordinator
        .begin()
        .enlist(&north, &Insert(1))
        .enlist(&south, &Insert(0))
        .commit();

    let replace = async {
        let is_prepared = async || count(&client, "pg_prepared_xacts").await == 1;
        eventually("south has prepared", is_prepared).await;
        drop(process);
        client
            .batch_execute("INSERT INTO gate DEFAULT VALUES")
            .await
            .unwrap();

        let other = start(builder("n3")).await;
        other.participant(&south, resource()).await.unwrap();
        other
    };

    let (committed, other) = tokio::join!(commit, replace);
    committed.unwrap();
    eventually("both commit", async || count(&client, "entries").await == 2).await;
    assert_eq!(count(&client, "pg_prepared_xacts").await, 0);

    join_all([&other, &node].map(|node| node.system().shutdown())).await;
}
