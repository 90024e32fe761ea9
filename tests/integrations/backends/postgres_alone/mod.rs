//! Clusters whose whole configuration is `postgres.url`.

mod components;
mod copies;
mod keys;
mod refusals;
mod restores;
mod rounds;

use std::time::Duration;

use greenroom::cluster::{Cluster, ClusterBuilder};
use greenroom::lock::LockLease;
use greenroom_support::postgres::Server;

const SCHEMA: &str = "greenroom_greenroom";

fn server() -> Server {
    Server::start_with_options("-c fsync=off").expect("PostgreSQL is installed")
}

/// Returns a node with few shards and short leases.
fn node(url: &str) -> ClusterBuilder {
    let settings = "sharding.shard_count = 8\npostgres.lease_ttl = '2s'";
    Cluster::builder().postgres(url).toml(settings)
}

/// Takes and releases a lock, and returns its fencing token.
async fn lock_token(cluster: &Cluster) -> u64 {
    let lock = cluster.lock("only").await.expect("the services start");
    let token = async |lease: LockLease| Some(lease.fence(())?.epoch().number());
    let token = lock.run(Duration::from_secs(10), token).await;
    token.expect("the lock is granted").expect("a valid lease")
}
