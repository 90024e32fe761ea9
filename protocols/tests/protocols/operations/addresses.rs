//! DNS names that resolve to several addresses, and addresses that are reused by another node.

use std::time::Duration;

use greenroom::System;
use greenroom::remote::{ConnectError, NodeBuilder};
use greenroom::testkit::run_cluster;
use greenroom_protocols::membership::Membership;
use tokio::time::sleep;

/// Each resolver lists the node's own address first and a partner's second, so stopping at the
/// first other node would form two clusters.
#[test]
fn every_address_of_a_seed_name_is_contacted() {
    run_cluster(1, async |cluster| {
        let mut members = Vec::new();
        for records in [
            ["a", "b", "c", "d"],
            ["b", "a", "c", "d"],
            ["c", "d", "a", "b"],
            ["d", "c", "a", "b"],
        ] {
            let name = records[0];
            cluster.set_dns(&format!("seeds-{name}"), &records);

            let start = async move |system: System, node: NodeBuilder| {
                let node = node.start(&system).await.unwrap();
                let membership = Membership::builder(&node).advertise_address(name);
                membership
                    .seeds([format!("seeds-{name}")])
                    .start(&system)
                    .await
                    .unwrap()
            };

            members.push(cluster.start(name, start).await);
        }

        sleep(Duration::from_secs(3)).await;
        for member in members {
            assert_eq!(member.members().await.unwrap().len(), 4);
        }
    });
}

#[test]
fn other_node_at_a_reused_address_is_refused() {
    run_cluster(1, async |cluster| {
        let start = async |system: System, node: NodeBuilder| node.start(&system).await.unwrap();
        let ann = cluster.start("ann", start).await;
        let _bea = cluster.start("bea", start).await;
        let error = ann.connect_to("cal", "bea").await.unwrap_err();
        assert!(matches!(error, ConnectError::WrongNode { .. }), "{error}");
    });
}
