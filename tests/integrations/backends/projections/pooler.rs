//! Projections and their entities behind one small pool of PgBouncer.

use std::time::Duration;

use futures::future::join_all;
use greenroom::cluster::Cluster;
use greenroom::durable::{FeedItem, Projection, ProjectionTransaction};
use greenroom::postgres::Postgres;
use greenroom::unstable::cluster::ClusterExt;
use tokio_postgres::types::Type;

use super::fixture::{connect, server};
use crate::shop::{Counter, add, counters, start, stop};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL and PgBouncer"]
async fn twelve_projections_work_with_a_pool_of_two() {
    let server = server();
    server.psql("CREATE TABLE seen (projection int, key text, PRIMARY KEY (projection, key))");
    let pooler = server.pgbouncer_with("default_pool_size = 2");
    let builder = Cluster::builder()
        .toml("sharding.shard_count = 8")
        .postgres(&pooler.connection_string);
    let cluster = start(builder).await;
    let counters = counters(&cluster).await;

    let mut projections = Vec::new();
    let postgres = Postgres::new(&pooler.connection_string).unwrap();
    for number in 0..12_i32 {
        let insert = async move |transaction: ProjectionTransaction, item: FeedItem<Counter>| {
            let values = [(&number as _, Type::INT4), (&item.key as _, Type::TEXT)];
            let sql = "INSERT INTO seen VALUES ($1, $2)";
            Ok(transaction.execute_typed(sql, &values).await.map(drop)?)
        };
        let insert = move |transaction, item| async move { insert(transaction, item).await };
        let projection = Projection::exactly_once(&format!("p{number}"), &postgres, insert);
        projections.push(cluster.project(projection).await.unwrap());
    }

    let keys: Vec<_> = (0..40).map(|number| format!("key{number}")).collect();
    join_all(keys.iter().map(|key| add(&counters, key, 1))).await;

    for projection in &projections {
        for key in &keys {
            let caught_up = projection.wait_for(key, Duration::from_secs(60));
            caught_up.await.unwrap();
        }
    }

    let client = connect(&server.connection_string()).await;
    let count = client.query_one("SELECT count(*) FROM seen", &[]).await;
    assert_eq!(count.unwrap().get::<_, i64>(0), 12 * 40);

    // A deadlock would end with a timeout, and a retry.
    let statistics = cluster.inspect().await.statistics.remove("projections");
    let samples = statistics.unwrap().into_values().flatten();
    let failures = samples.filter(|sample| sample.name == "greenroom_projection_failures_total");
    assert_eq!(Vec::from_iter(failures.map(|sample| sample.value)), [0; 12]);

    stop(&cluster).await;
}
