//! Nodes that run in the test's process, on real sockets, for components that need Rust code.

use greenroom::System;
use greenroom::cluster::{Cluster, ClusterBuilder};
use greenroom::unstable::cluster::ClusterBuilderExt;
use greenroom::unstable::journal::MemoryStorage;
use greenroom_harness::{Cli, TOKEN};
use greenroom_support::wait::eventually;

/// Returns a builder for a node without files, whose admin API is writable.
pub(crate) fn builder(name: &str) -> ClusterBuilder {
    let admin = format!("[admin]\nlisten = '127.0.0.1:0'\ntoken = '{TOKEN}'\nallow_writes = true");
    let builder = Cluster::builder().node_name(name).toml(&admin);
    builder.storage(MemoryStorage::default(), MemoryStorage::default())
}

/// Starts the only voter `n1` and the learner `n2`, each with `configure` applied.
pub(crate) async fn start_two(
    configure: impl Fn(ClusterBuilder) -> ClusterBuilder,
) -> [Cluster; 2] {
    let first = configure(builder("n1").listen("127.0.0.1:0"));
    let first = first.start(&System::new("shop")).await;
    let first = first.expect("start n1");

    let second = builder("n2").voters([("n1", first.node().address().to_string())]);
    let second = configure(second).start(&System::new("shop")).await;
    let nodes = [first, second.expect("start n2")];
    for node in &nodes {
        let members = async || {
            node.membership()
                .members()
                .await
                .is_ok_and(|member| member.len() == 2)
        };
        eventually("the nodes know each other", members).await;
        cli(node).ok("status --wait").await;
    }

    nodes
}

pub(crate) fn cli(cluster: &Cluster) -> Cli {
    let address = cluster.admin_address().expect("the admin API is enabled");
    Cli::at(&format!("http://{address}"))
}
