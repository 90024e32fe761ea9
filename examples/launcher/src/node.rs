//! The node setup shared by the examples that run on the `Cluster` builder.

use std::error::Error;

use greenroom::System;
use greenroom::cluster::Cluster;

use super::NodeSpec;

/// Starts the node that `spec` describes, in a cluster whose nodes are all voters (except the last
/// of an even number), and prints its address for the parent process.
pub async fn start_node(spec: &NodeSpec) -> Result<Cluster, Box<dyn Error>> {
    let name = spec.name();
    let address = |name: &str| format!("{name}:7000");

    let node_count = spec.node_names().count();
    let voter_count = if node_count.is_multiple_of(2) {
        node_count - 1
    } else {
        node_count
    };
    let voters = spec
        .node_names()
        .take(voter_count)
        .map(|name| (name.clone(), address(&name)));

    // To inject network faults, each node's address is mapped to a link that can be blocked.
    let links = spec.address_map();
    let cluster = Cluster::builder()
        .node_name(&name)
        .listen(spec.listen_address())
        .advertise(address(&name))
        .voters(voters)
        .data_dir(&name)
        .configure_node(|node| node.map_address(links))
        .start(&System::new(name))
        .await?;

    println!("{}", cluster.node().address());
    Ok(cluster)
}
