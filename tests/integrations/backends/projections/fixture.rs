//! [`Shop`]: a server, a node that projects its counters into it, and the expected read model.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use futures::future::join_all;
use greenroom::cluster::Cluster;
use greenroom::durable::{ProjectionAction, ProjectionRef};
use greenroom::unstable::cluster::ClusterBuilderExt;
use greenroom::unstable::journal::{MemoryDisk, MemoryStorage};
use greenroom_protocols_core::sharding::shard_of;
use greenroom_support::postgres::Server;
use greenroom_support::wait::eventually;
use parking_lot::Mutex;
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio_postgres::{Client, NoTls, Row};

use super::read_model::{CREATE, Handler, Mode, SELECT_LOG};
use crate::shop::{Counter, Counters, add, counters, start, stop};

pub(super) const SHARDS: u32 = 4;

pub(super) const ENTITY_SCHEMA: &str = "greenroom_shop";

const TIMEOUT: Duration = Duration::from_secs(60);

/// Where the entities are.
#[derive(Clone, Copy)]
pub(super) enum Store {
    Postgres,
    Embedded,
}

/// The key, the number of an event, and the total after it.
pub(super) type Entry = (String, u64, u64);

pub(super) struct Shop {
    node: Option<Node>,
    pub(super) server: Server,
    store: Store,
    disks: (MemoryDisk, MemoryDisk),
    pub(super) handler: Arc<Handler>,
    /// The key and the reply of each command. Totals only grow, so they are in commit order.
    pub(super) replies: Mutex<BTreeSet<(String, u64)>>,
}

/// A node on a thread of its own. Dropping it is a crash: none of its tasks runs again.
struct Node {
    cluster: Cluster,
    counters: Counters,
    projection: ProjectionRef<Counter>,
    thread: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some((crash, thread)) = self.thread.take() {
            drop(crash);
            let _ = thread.join();
        }
    }
}

pub(crate) fn server() -> Server {
    let options = "-c fsync=off -c max_prepared_transactions=4";
    Server::start_with_options(options).expect("PostgreSQL is installed")
}

pub(crate) async fn connect(url: &str) -> Client {
    let connected = tokio_postgres::connect(url, NoTls).await;
    let (client, connection) = connected.expect("a connection");
    tokio::spawn(connection);

    let setting = client.batch_execute("SET lock_timeout = '60s'").await;
    setting.expect("the setting applies");
    client
}

pub(super) async fn execute(url: &str, sql: &str) {
    connect(url).await.batch_execute(sql).await.expect(sql);
}

/// Returns two keys for each shard, in the order of the shards.
pub(super) fn keys() -> Vec<String> {
    let keys_of = |shard| {
        let keys = (0_u32..).map(|number| format!("key{number}"));
        keys.filter(move |key| shard_of(key, SHARDS) == shard)
    };
    (0..SHARDS)
        .flat_map(|shard| keys_of(shard).take(2))
        .collect()
}

impl Shop {
    pub(super) async fn start() -> Self {
        Self::start_on(server(), Store::Postgres).await
    }

    /// Returns once each key has one event, which is in the read model.
    pub(super) async fn start_on(server: Server, store: Store) -> Self {
        let mut shop = Self {
            node: None,
            server,
            store,
            disks: Default::default(),
            handler: Arc::default(),
            replies: Mutex::default(),
        };
        shop.execute(CREATE).await;

        shop.start_node().await;
        shop.write(1).await;
        shop.assert_exactly_once().await;
        shop
    }

    pub(super) async fn start_node(&mut self) {
        let url = self.server.connection_string();
        let builder = Cluster::builder()
            .cluster_name("shop")
            .toml(&format!("sharding.shard_count = {SHARDS}"))
            .storage(
                MemoryStorage::with_disk(&self.disks.0),
                MemoryStorage::with_disk(&self.disks.1),
            );

        let builder = match self.store {
            Store::Postgres => crate::shop::sole_voter(builder).postgres(&url),
            Store::Embedded => builder,
        };

        let projection = Arc::clone(&self.handler).projection(&url);
        let (crash, crashed) = oneshot::channel();
        let (report, started) = oneshot::channel();
        let thread = thread::spawn(move || {
            let runtime = Builder::new_current_thread().enable_all().build();
            let runtime = runtime.expect("create a runtime");
            runtime.block_on(async {
                let cluster = start(builder).await;
                let counters = counters(&cluster).await;
                let projection = cluster.project(projection).await;
                let projection = projection.expect("start the projection");
                let _ = report.send((cluster, counters, projection));

                let _ = crashed.await;
            });

            runtime.shutdown_background();
        });

        let (cluster, counters, projection) = started.await.expect("the node starts");
        self.node = Some(Node {
            cluster,
            counters,
            projection,
            thread: Some((crash, thread)),
        });
    }

    pub(super) async fn stop_node(&mut self) {
        stop(&self.node().cluster).await;
        self.kill_node();
    }

    pub(super) fn kill_node(&mut self) {
        self.node = None;
    }

    fn node(&self) -> &Node {
        self.node.as_ref().expect("the node runs")
    }

    pub(super) async fn add(&self, key: &str, amount: u64) {
        let total = add(&self.node().counters, key, amount).await;
        let is_new = self.replies.lock().insert((key.to_owned(), total));
        assert!(is_new, "{key} has replied {total} twice");
    }

    /// Sends `commands` concurrent commands with different amounts to each key.
    pub(super) async fn write(&self, commands: u64) {
        let keys = keys();
        let mut calls = Vec::new();
        for amount in 1..=commands {
            calls.extend(keys.iter().map(|key| self.add(key, amount)));
        }
        join_all(calls).await;
    }

    /// Writes, and returns once a handler holds a transaction with uncommitted changes.
    pub(super) async fn write_and_hold(&self) {
        self.handler.set_mode(Mode::Hold);
        self.write(3).await;
        self.handler.wait_for_hits(1).await;
    }

    pub(super) async fn control(&self, action: ProjectionAction) {
        let result = self.node().projection.control(action).await;
        result.expect("the action is applied");
    }

    pub(super) async fn wait_for(&self, key: &str) {
        let result = self.node().projection.wait_for(key, TIMEOUT).await;
        result.expect("the projection catches up");
    }

    /// Waits until exactly `shards` shards fail, and the reported error contains `text`.
    pub(super) async fn wait_for_error(&self, shards: u32, text: &str) {
        let what = format!("{shards} shards fail with {text:?}");
        eventually(&what, async || {
            let status = self.node().projection.status().await.ok().flatten();
            let status = status.unwrap_or_default();
            status.failing_shards == shards
                && status.error.is_some_and(|error| error.contains(text))
        })
        .await;
    }

    pub(super) async fn execute(&self, sql: &str) {
        execute(&self.server.connection_string(), sql).await;
    }

    pub(super) async fn query(&self, sql: &str) -> Vec<Row> {
        let client = connect(&self.server.connection_string()).await;
        client.query(sql, &[]).await.expect(sql)
    }

    /// Returns what the handler has committed, by key and then in the order of its calls.
    pub(super) async fn log(&self) -> Vec<Entry> {
        let entry = |row: &Row| -> Entry {
            let number = |column: usize| row.get::<_, i64>(column).cast_unsigned();
            (row.get(0), number(1), number(2))
        };
        self.query(SELECT_LOG).await.iter().map(entry).collect()
    }

    pub(super) fn expected_log(&self) -> Vec<Entry> {
        let replies = self.replies.lock().clone();
        let mut log = Vec::new();
        let mut numbers = BTreeMap::<String, u64>::new();
        for (key, total) in replies {
            let number = numbers.entry(key.clone()).or_default();
            *number += 1;
            log.push((key, *number, total));
        }

        log
    }

    /// Waits for the projection, and asserts that each event has taken effect once and in order.
    pub(super) async fn assert_exactly_once(&self) {
        for key in keys() {
            self.wait_for(&key).await;
        }
        assert_eq!(self.log().await, self.expected_log());
    }
}
