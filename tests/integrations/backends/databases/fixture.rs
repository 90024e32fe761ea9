//! [`Shop`]: nodes with entities, a projection and sagas, and the check that they work.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use greenroom::cluster::Cluster;
use greenroom::durable::{Change, FeedItem, Projection, ProjectionRef};
use greenroom::saga::Sagas;
use greenroom_protocols_core::sharding::shard_of;
use greenroom_support::postgres::Server;
use greenroom_support::wait::eventually;
use parking_lot::Mutex;
use tokio_postgres::{Client, NoTls};

use crate::orders::{Services, expected_outcome, run_order};
use crate::shop::{Counter, CounterCalls as _, Counters, Deployment, add, counters, start};

pub(super) const SHARD_COUNT: u32 = 12;

pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) type Shards = RangeInclusive<u32>;

pub(super) fn server() -> Server {
    Server::start_with_options("-c fsync=off").expect("PostgreSQL is installed")
}

pub(super) async fn connect(url: &str) -> Client {
    let (client, connection) = tokio_postgres::connect(url, NoTls)
        .await
        .expect("a connection");
    tokio::spawn(connection);
    client
}

/// Creates the database `name`, and returns its connection string.
pub(super) async fn create_database(server: &Server, name: &str) -> String {
    let url = server.connection_string();
    let sql = format!("CREATE DATABASE {name}");
    let created = connect(&url).await.batch_execute(&sql).await;
    created.expect("create a database");
    url.replace("dbname=postgres", &format!("dbname={name}"))
}

/// Returns the value of `postgres.databases`.
pub(super) fn list(entries: &[(&str, &str)]) -> String {
    let entry = |(url, shards): &(&str, &str)| format!("{{ url = {url:?}, shards = {shards:?} }}");
    let entries: Vec<_> = entries.iter().map(entry).collect();
    format!("[{}]", entries.join(", "))
}

pub(super) struct Node {
    pub(super) cluster: Cluster,
    pub(super) counters: Counters,
    pub(super) orders: Sagas<u64>,
    audit: ProjectionRef<Counter>,
}

#[derive(Default)]
pub(super) struct Shop {
    pub(super) nodes: Vec<Node>,
    pub(super) services: Services,
    deployment: Deployment,
    /// The amount of each event that the projection has handled, by its key and number.
    projected: Arc<Mutex<BTreeMap<(String, u64), u64>>>,
    next_number: AtomicU64,
}

impl Shop {
    /// Starts the nodes `names` at once, with `postgres` as a line of their configuration.
    pub(super) async fn start(&mut self, names: &[&str], postgres: &str) {
        let config = format!(
            "{postgres}\nsharding = {{ shard_count = {SHARD_COUNT}, lease_duration = '4s' }}"
        );
        let builders = names
            .iter()
            .map(|name| self.deployment.builder(name).toml(&config));
        let clusters = join_all(builders.map(start)).await;
        let nodes = join_all(clusters.into_iter().map(|cluster| self.host(cluster))).await;
        self.nodes.extend(nodes);
    }

    async fn host(&self, cluster: Cluster) -> Node {
        let counters = counters(&cluster).await;
        let projected = Arc::clone(&self.projected);
        let audit = Projection::at_least_once("audit", move |item: FeedItem<Counter>| {
            if let Change::Event(amount) = item.change {
                projected.lock().insert((item.key, item.number), amount);
            }
            async { Ok(()) }
        });

        Node {
            audit: cluster.project(audit).await.expect("start the projection"),
            orders: self.services.orders(&cluster, 1).await,
            counters,
            cluster,
        }
    }

    /// Stops all nodes, none of which may have failed.
    pub(super) async fn stop(&mut self) {
        let nodes = std::mem::take(&mut self.nodes);
        for node in &nodes {
            let failure = futures::FutureExt::now_or_never(node.cluster.system().failed());
            assert!(failure.is_none(), "{failure:?}");
        }

        join_all(nodes.iter().map(|node| node.cluster.system().shutdown())).await;
        self.services.check();
    }

    fn find(&self, shards: &Shards, shard: impl Fn(&str) -> u32) -> u64 {
        let numbers = (0..10_000).map(|_| self.next_number.fetch_add(1, Ordering::Relaxed));
        let mut numbers = numbers.filter(|number| shards.contains(&shard(&number.to_string())));
        numbers.next().expect("the shards have a key")
    }

    /// Returns an unused key of an entity in `shards`.
    pub(super) fn key(&self, shards: &Shards) -> String {
        self.find(shards, |key| shard_of(key, SHARD_COUNT))
            .to_string()
    }

    /// Returns an unused order whose saga is in `shards`.
    pub(super) fn order(&self, shards: &Shards) -> u64 {
        self.find(shards, |key| {
            shard_of(&shard_of(key, 16).to_string(), SHARD_COUNT)
        })
    }

    /// Sends 1 from an entity in `from` to a new one in `to`, and returns the key of that.
    pub(super) async fn send(&self, from: &Shards, to: &Shards) -> String {
        let from = self.key(from);
        let to = self.key(to);
        let forward = self.nodes[0].counters.get(&from).forward(to.clone(), 1);
        forward
            .timeout(TIMEOUT)
            .await
            .expect("the message is stored");

        to
    }

    /// Waits until the entity `key` has the value 1, and so has the projection.
    pub(super) async fn expect_one(&self, key: &str) {
        let node = self.nodes.last().expect("a node runs");
        eventually("the entity has it", async || {
            add(&node.counters, key, 0).await == 1
        })
        .await;
        node.audit
            .wait_for(key, TIMEOUT)
            .await
            .expect("the projection catches up");

        let history = node
            .counters
            .history(key, 0, 10_000)
            .await
            .expect("read the history");

        let projected = self.projected.lock();
        for event in history {
            assert_eq!(
                projected.get(&(key.to_owned(), event.number)),
                Some(&event.event)
            );
        }
    }

    pub(super) async fn expect_outcome(&self, order: u64) {
        let orders = &self.nodes.last().expect("a node runs").orders;
        let run = async || run_order(orders, order).await.ok();
        eventually("the saga finishes", async || {
            run().await == Some(expected_outcome(order))
        })
        .await;
    }

    /// Checks timers, sagas and the projection in each of `ranges`, and messages between all.
    pub(super) async fn exercise(&self, ranges: &[Shards]) {
        let checks = ranges.iter().map(async |from| {
            let mut keys = vec![self.key(from)];
            let timer = self.nodes[0].counters.get(&keys[0]);
            let timer = timer.add_after(Duration::from_millis(10), 1);
            timer.timeout(TIMEOUT).await.expect("the timer is stored");

            for to in ranges {
                keys.push(self.send(from, to).await);
            }

            self.expect_outcome(self.order(from)).await;
            join_all(keys.iter().map(|key| self.expect_one(key))).await;
        });

        join_all(checks).await;
    }
}
