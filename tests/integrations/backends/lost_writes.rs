//! A PostgreSQL database that loses acknowledged writes while a node is running.

use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use greenroom::cluster::Cluster;
use greenroom::saga::Sagas;
use greenroom::unstable::journal::{Journal, JournalError, JournalExt, RecordKey, WriteBatch};
use greenroom_support::postgres::Server;
use greenroom_support::wait::eventually;
use tempfile::TempDir;
use tokio::time::{sleep, timeout};
use tokio_postgres::{Client, NoTls};

use crate::orders::Services;
use crate::shop::{CounterCalls as _, Counters, assert_contains, counters, sole_voter, start};

const TIMEOUT: Duration = Duration::from_secs(60);

const TABLES: [&str; 6] = [
    "greenroom_owners",
    "greenroom_journal",
    "greenroom_records",
    "greenroom_shards",
    "greenroom_writers",
    "greenroom_writes",
];

/// The first user of the database after the loss.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scenario {
    Partition,
    NodeJournal,
    ActiveEntity,
    /// An entity that is not in memory, so that it reads before it writes.
    InactiveEntity,
}

enum Component {
    Sagas(Sagas<u64>),
    Journal(Journal),
    Entity(Counters),
}

struct Shop {
    scenario: Scenario,
    cluster: Cluster,
    component: Component,
    services: Services,
    _dir: TempDir,
}

impl Shop {
    async fn start(server: &Server, scenario: Scenario) -> Self {
        let dir = TempDir::new().expect("a directory");
        let services = Services::default();

        let builder = sole_voter(Cluster::builder().data_dir(dir.path()));
        let builder = builder.cluster_name(format!("{scenario:?}"));
        let cluster = start(builder.postgres(server.connection_string())).await;
        let component = match scenario {
            Scenario::Partition => Component::Sagas(services.orders(&cluster, 1).await),
            Scenario::NodeJournal => {
                Component::Journal(cluster.journal("orders").expect("the node has a name"))
            }
            Scenario::ActiveEntity | Scenario::InactiveEntity => {
                Component::Entity(counters(&cluster).await)
            }
        };

        Self {
            scenario,
            cluster,
            component,
            services,
            _dir: dir,
        }
    }

    /// Runs the order number `index` or changes an entity, and returns whether that has succeeded.
    async fn write(&self, index: usize) -> bool {
        // These IDs hash to the first partition.
        let is_first = |order: &u64| RecordKey::new(&order.to_string(), 0, 0).journal >> 60 == 0;
        let order = (0..).filter(is_first).nth(index).expect("a matching ID");
        match &self.component {
            Component::Sagas(orders) => orders.run(order.to_string(), order).await.is_ok(),
            Component::Journal(journal) => {
                let mut batch = WriteBatch::default();
                batch.put(0, order, Vec::new());
                journal.write(batch).await.is_ok()
            }
            Component::Entity(counters) => {
                let is_active = self.scenario == Scenario::ActiveEntity;
                let key = if is_active { 0 } else { index };
                counters.get(&key.to_string()).add(1).await.is_ok()
            }
        }
    }

    async fn write_eventually(&self, index: usize) {
        eventually("a write succeeds", async || self.write(index).await).await;
    }

    fn has_failed(&self) -> bool {
        self.cluster.system().failed().now_or_never().is_some()
    }

    async fn lose_writes(&self, admin: &Client) {
        let scenario = self.scenario;
        let execute = async |statements: String| {
            let schema = format!("SET LOCAL search_path = \"greenroom_{scenario:?}\"");
            let sql = format!("BEGIN ISOLATION LEVEL REPEATABLE READ; {schema}; {statements}");
            admin
                .batch_execute(&format!("{sql}; COMMIT"))
                .await
                .expect("the statement runs");
        };

        let copy = TABLES.map(|table| format!("CREATE TABLE old_{table} AS TABLE {table}"));
        execute(copy.join(";")).await;

        for index in 2..5 {
            assert!(self.write(index).await, "{scenario:?}");
        }

        let restore = TABLES
            .map(|table| format!("DELETE FROM {table}; INSERT INTO {table} TABLE old_{table}"));

        // Entities also write in the background, and begin with this table.
        let lock = "LOCK greenroom_writes IN EXCLUSIVE MODE";
        execute(format!("{lock}; {}", restore.join(";"))).await;
    }

    async fn assert_stops(&self) {
        let scenario = self.scenario;
        let writes = async {
            while !self.write(6).await {
                sleep(Duration::from_millis(50)).await;
            }
        };

        let failure = tokio::select! {
            biased;
            failure = timeout(TIMEOUT, self.cluster.system().failed()) => {
                failure.expect("the node fails")
            }
            () = writes => panic!("{scenario:?} has continued after the loss"),
        };

        let expected = ["PostgreSQL has lost", "higher cluster ID"];
        assert_contains(&failure.to_string(), &expected);

        let error = failure.downcast_ref();
        assert!(matches!(error, Some(JournalError::Storage(cause)) if cause.is_data_loss()));

        let terminated = timeout(TIMEOUT, self.cluster.system().terminated()).await;
        assert!(terminated.is_ok(), "{scenario:?} is still running");

        self.services.check();
    }
}

async fn connect(server: &Server) -> Client {
    let connected = tokio_postgres::connect(&server.connection_string(), NoTls).await;
    let (client, connection) = connected.expect("a connection");
    tokio::spawn(connection);
    client
        .batch_execute("SET lock_timeout = 0")
        .await
        .expect("the setting applies");

    client
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn lost_writes_are_fatal_and_an_outage_is_not() {
    let server = Server::start_with_options("-c fsync=off").expect("PostgreSQL is installed");
    let scenarios = [
        Scenario::Partition,
        Scenario::NodeJournal,
        Scenario::ActiveEntity,
        Scenario::InactiveEntity,
    ];

    let shops = join_all(scenarios.map(|scenario| Shop::start(&server, scenario))).await;
    join_all(shops.iter().map(|shop| shop.write_eventually(0))).await;
    server.kill();
    server.start_process();

    let checks = shops.iter().map(async |shop| {
        shop.write_eventually(1).await;
        assert!(!shop.has_failed(), "{:?}", shop.scenario);
        shop.lose_writes(&connect(&server).await).await;
        shop.assert_stops().await;
    });
    join_all(checks).await;
}
