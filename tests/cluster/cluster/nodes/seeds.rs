//! Seeds that change while a node runs.

use std::time::Duration;

use greenroom::System;
use greenroom::remote::Node;
use greenroom::testkit::MemoryNetwork;
use greenroom_protocols::Membership;
use tokio::time::sleep;

async fn member(network: &MemoryNetwork, name: &str, seed: &str) -> Membership {
    let system = System::new("shop");
    let node = Node::builder(name, name).with_network(network);
    let node = node.start(&system).await.expect("start the node");
    let membership = Membership::builder(&node).advertise_address(name);
    let membership = membership.seeds([seed]).start(&system);
    membership.await.expect("start gossip")
}

#[tokio::test(start_paused = true)]
async fn a_new_seed_merges_two_groups_and_no_seeds_remove_no_member() {
    let network = MemoryNetwork::default();
    let mut nodes = Vec::new();
    for (name, seed) in [("a", "a"), ("b", "a"), ("c", "c"), ("d", "c")] {
        nodes.push(member(&network, name, seed).await);
    }

    sleep(Duration::from_secs(5)).await;
    assert_eq!(nodes[1].members().await.unwrap().len(), 2);

    // The first wait ends before the first reconnect attempt.
    for (seeds, wait) in [(vec!["d".to_owned()], 10), (Vec::new(), 90)] {
        nodes[0].set_seeds(seeds).await.unwrap();
        sleep(Duration::from_secs(wait)).await;
        for node in &nodes {
            assert_eq!(node.members().await.unwrap().len(), 4);
        }
    }
}
