//! The outage of one database affects only its shards.

use std::time::Duration;

use greenroom::cluster::Cluster;
use greenroom::unstable::cluster::ClusterExt;
use greenroom::unstable::journal::{JournalExt, WriteBatch};
use greenroom_support::postgres::Server;
use greenroom_support::wait::eventually;

use super::fixture::{Shards, Shop, connect, list, server};
use crate::etcd;
use crate::shop::{
    CounterCalls as _, VOTERS, add, assert_contains, counters, start, stop, wait_until_ready,
};

const RANGES: [Shards; 3] = [0..=3, 4..=7, 8..=11];

fn config(servers: &[Server; 3]) -> String {
    // A start waits twice as long for a server that hangs.
    let [a, b, c] = servers
        .each_ref()
        .map(|server| server.connection_string() + " connect_timeout=2");
    let list = list(&[(&a, "0-3"), (&b, "4-7"), (&c, "8-11")]);
    format!("postgres.databases = {list}")
}

async fn wait_until_up(cluster: &Cluster, expected: [bool; 3]) {
    eventually("the metric shows which databases are up", async || {
        let databases = cluster.inspect().await.statistics.remove("databases");
        let is_up = |name| {
            let sample = databases.as_ref()?.get(name)?.first()?;
            assert_eq!(sample.name, "greenroom_postgres_up");
            Some(sample.value == 1)
        };
        ["0-3", "4-7", "8-11"].map(is_up) == expected.map(Some)
    })
    .await;
}

/// Takes the database `down` away, starts the node `name` meanwhile, and checks all shards.
async fn outage(shop: &mut Shop, servers: &[Server; 3], down: usize, hangs: bool, name: &str) {
    let paused = hangs.then(|| servers[down].pause());
    if !hangs {
        servers[down].kill();
    }

    let mut live = RANGES.to_vec();
    let dead = live.remove(down);
    let waiting = shop.send(&live[0], &dead).await;
    let order = shop.order(&dead);
    let call = shop.nodes[0].counters.get(&shop.key(&dead)).add(1);
    call.timeout(Duration::from_millis(500))
        .await
        .expect_err("the database is down");

    let orders = shop.nodes[0].orders.clone();
    tokio::spawn(async move { orders.start(order.to_string(), order).await });
    let journal = shop.nodes[0]
        .cluster
        .journal(name)
        .expect("the node has a name");
    let mut batch = WriteBatch::default();
    batch.put(0, 0, Vec::new());

    let written = tokio::spawn(async move { journal.write(batch).await });

    shop.start(&[name], &config(servers)).await;
    shop.exercise(&live).await;
    let clusters: Vec<_> = shop.nodes.iter().map(|node| node.cluster.clone()).collect();
    wait_until_ready(&clusters).await;
    wait_until_up(&clusters[0], [0, 1, 2].map(|index| index != down)).await;

    drop(paused);
    if !hangs {
        servers[down].start_process();
    }

    shop.expect_one(&waiting).await;
    shop.expect_outcome(order).await;
    written
        .await
        .expect("no panic")
        .expect("the journal has waited");
    shop.exercise(&RANGES).await;
    wait_until_up(clusters.last().expect("a node runs"), [true; 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn shards_of_other_databases_serve_during_an_outage_slow() {
    let servers = [(); 3].map(|()| server());
    for hangs in [false, true] {
        let mut shop = Shop::default();
        // The nodes race through the first start.
        shop.start(&VOTERS, &config(&servers)).await;
        shop.exercise(&RANGES).await;
        outage(&mut shop, &servers, 0, hangs, "n4").await;
        outage(&mut shop, &servers, 2, hangs, "n5").await;
        shop.stop().await;

        for (server, shards) in servers.iter().zip(&RANGES) {
            let client = connect(&server.connection_string()).await;
            let query = "SELECT DISTINCT shard FROM greenroom_greenroom.greenroom_records";
            let rows = client.query(query, &[]).await.unwrap();
            let is_own = |shard: i64| shards.contains(&(shard as u32));
            assert!(!rows.is_empty() && rows.iter().all(|row| is_own(row.get(0))));

            let clear = "SET lock_timeout = 0; DROP SCHEMA greenroom_greenroom CASCADE";
            client.batch_execute(clear).await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires etcd and PostgreSQL"]
async fn node_on_etcd_is_ready_until_all_databases_are_down() {
    let etcd = greenroom_support::etcd::Server::start();
    let servers = [(); 3].map(|()| server());
    let node = |name| {
        let builder = etcd::node(&etcd, name).toml("sharding.shard_count = 12");
        start(builder.toml(&config(&servers)))
    };
    let first = node("n1").await;
    counters(&first).await;
    stop(&first).await;

    // It has the log of decisions.
    servers[0].kill();
    let second = [node("n2").await];
    let key = Shop::default().key(&RANGES[1]);
    assert_eq!(add(&counters(&second[0]).await, &key, 1).await, 1);

    wait_until_ready(&second).await;
    servers[1].kill();
    wait_until_ready(&second).await;
    servers[2].kill();

    let problem = second[0].readiness().await.unwrap_err().to_string();
    assert_contains(&problem, &["shards 0-3", "shards 4-7", "shards 8-11"]);

    servers.iter().for_each(Server::start_process);
    second[0].coordinator().await.unwrap();
    stop(&second[0]).await;
}
