//! Nodes of a simulated cluster, which a test can kill, pause and partition.

use std::time::Duration;

use greenroom::System;
use greenroom::remote::NodeBuilder;
use greenroom::testkit::TestCluster;
use greenroom_cluster::{Cluster, ClusterBuilder};
use greenroom_protocols::journal::{MemoryDisk, MemoryStorage};

use crate::shop::VOTERS;

/// Fewer heartbeats and shards make a simulated minute cheaper.
const CONFIG: &str = r#"
    raft.heartbeat_interval = "250ms"
    raft.election_timeout_min = "750ms"
    raft.election_timeout_max = "1500ms"
    sharding.lease_duration = "4s"
    sharding.shard_count = 32
"#;

/// Starts the node `name`, and runs `setup` on it now and after each restart.
pub(crate) async fn start_node<T>(
    simulation: &TestCluster,
    name: &'static str,
    setup: impl AsyncFn(Cluster) -> T + 'static,
) -> T {
    simulation.set_dns(&format!("{name}:7000"), &[name]);
    let disks = <[MemoryDisk; 2]>::default();
    let start = async move |system: System, node: NodeBuilder| {
        let cluster = builder(name, &disks).configure_node(|_| node.down_after(Duration::MAX));
        setup(cluster.start(&system).await.expect("start the node")).await
    };
    simulation.start(name, start).await
}

fn builder(name: &str, [replicated, local]: &[MemoryDisk; 2]) -> ClusterBuilder {
    Cluster::builder()
        .toml(CONFIG)
        .voters(VOTERS.map(|voter| (voter, format!("{voter}:7000"))))
        .node_name(name)
        .listen(format!("{name}:7000"))
        .storage(
            MemoryStorage::with_disk(replicated),
            MemoryStorage::with_disk(local),
        )
}
