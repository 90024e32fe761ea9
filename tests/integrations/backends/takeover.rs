//! Sagas and two-phase commit participants in PostgreSQL that move to other nodes.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use greenroom::cluster::ClusterBuilder;
use greenroom::postgres::Postgres;
use greenroom::saga::AdmissionConfig;
use greenroom::two_phase::{
    Coordinator, ParticipantKey, PostgresResource, SqlOperation, TransactionError, TwoPhaseConfig,
};
use greenroom::{ActorResult, System};
use greenroom_support::postgres::Server;
use greenroom_support::wait::eventually;
use serde::{Deserialize, Serialize};
use tokio::runtime::{Builder, Runtime};
use tokio::time::sleep;
use tokio_postgres::{Client, NoTls};

use crate::orders::{Services, check_shipments, start_all};
use crate::shop::{Deployment, VOTERS, start, stop};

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

    // With an equal weight, its random share of the shards can miss all buckets of the sagas.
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

const NORTH: ParticipantKey<Insert> = ParticipantKey::from_static("north");
const SOUTH: ParticipantKey<Insert> = ParticipantKey::from_static("south");

/// Nodes around the only voter `n1`, whose participants share one database.
struct Replicas {
    server: Server,
    client: Client,
    deployment: Deployment,
}

impl Replicas {
    async fn new() -> Self {
        let server = server();
        let client = connect(&server).await;
        let schema = client.batch_execute("CREATE TABLE entries (); CREATE TABLE gate ()");
        schema.await.expect("the tables are created");

        Self {
            server,
            client,
            deployment: Deployment::default(),
        }
    }

    fn builder(&mut self, name: &str) -> ClusterBuilder {
        let config = TwoPhaseConfig::default().prepare_timeout(Duration::from_secs(60));
        let builder = self.deployment.builder(name).voters([("n1", "n1:7000")]);
        builder.two_phase(config)
    }

    fn resource(&self) -> Arc<PostgresResource<Insert>> {
        let postgres = Postgres::new(&self.server.connection_string());
        Arc::new(PostgresResource::new(&postgres.expect("a valid URL")))
    }

    async fn wait_for_count(&self, table: &str, expected: i64) {
        let has_count = async || count(&self.client, table).await == expected;
        eventually(&format!("{table} has {expected} rows"), has_count).await;
    }

    async fn open_gate(&self) {
        let insert = self.client.batch_execute("INSERT INTO gate DEFAULT VALUES");
        insert.await.expect("the row is inserted");
    }
}

/// Commits a transaction that waits for the gate at the participant `gated`. North comes first.
async fn commit_behind_gate(
    coordinator: &Coordinator,
    gated: &str,
) -> Result<(), TransactionError> {
    let mut transaction = coordinator.begin();
    for key in [&NORTH, &SOUTH] {
        transaction = transaction.enlist(key, &Insert(i64::from(key.name() == gated)));
    }
    transaction.commit().await
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn standby_finishes_the_transactions_of_a_crashed_replica() {
    let mut replicas = Replicas::new().await;
    let node = start(replicas.builder("n1")).await;
    node.participant(&SOUTH, replicas.resource()).await.unwrap();

    let process = Process::new();
    let builder = replicas.builder("n2");
    let resource = replicas.resource();
    let run_active = async move {
        let node = builder.start(&System::new("shop")).await.unwrap();
        node.participant(&NORTH, resource).await.unwrap();
    };
    process.run(run_active).await;

    let standby = node.participant(&NORTH, replicas.resource()).await.unwrap();
    assert!(standby.is_standby().await.unwrap());

    let coordinator = node.coordinator().await.unwrap();
    let crash = async {
        replicas.wait_for_count("pg_prepared_xacts", 1).await;
        drop(process);
        replicas.open_gate().await;
    };
    let (committed, ()) = tokio::join!(commit_behind_gate(&coordinator, "south"), crash);
    committed.unwrap();

    replicas.wait_for_count("entries", 2).await;
    assert_eq!(count(&replicas.client, "pg_prepared_xacts").await, 0);
    assert!(!standby.is_standby().await.unwrap());
    stop(&node).await;
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn identical_replicas_finish_their_transactions_in_a_rolling_restart() {
    let mut replicas = Replicas::new().await;
    let voter = start(replicas.builder("n1")).await;

    let mut nodes = Vec::new();
    for name in ["n2", "n3"] {
        let node = start(replicas.builder(name)).await;
        // It stops after the participants, which must wait for its transactions nevertheless.
        let coordinator = node.coordinator().await.unwrap();
        let mut participants = Vec::new();
        for key in [&NORTH, &SOUTH] {
            participants.push(node.participant(key, replicas.resource()).await.unwrap());
        }
        nodes.push((node, coordinator, participants));
    }

    for ((node, coordinator, participants), (gated, entries)) in
        nodes.iter().zip([("south", 2), ("north", 4)])
    {
        for participant in participants {
            let is_active = async || !participant.is_standby().await.unwrap();
            eventually("the replica is active", is_active).await;
        }

        let close_gate = replicas.client.batch_execute("DELETE FROM gate");
        close_gate.await.unwrap();
        let shut_down = async {
            let at_gate = format!(
                "pg_stat_activity
                WHERE application_name = 'greenroom participant {gated}' AND query LIKE '%gate'"
            );
            replicas.wait_for_count(&at_gate, 1).await;

            let open_gate = async {
                sleep(Duration::from_secs(1)).await;
                replicas.open_gate().await;
            };
            tokio::join!(stop(node), open_gate);
        };
        let (committed, ()) = tokio::join!(commit_behind_gate(coordinator, gated), shut_down);

        assert_eq!(committed, Ok(()));
        assert_eq!(count(&replicas.client, "pg_prepared_xacts").await, 0);
        assert_eq!(count(&replicas.client, "entries").await, entries);
    }

    stop(&voter).await;
}
