//! DNS names that resolve to several addresses, and addresses that are reused by another node.

use greenroom::System;
use greenroom::remote::NodeBuilder;
use greenroom::testkit::run_cluster;
use greenroom_protocols::membership::Membership;
use tokio::time::sleep;

use super::deployment::{Deployment, SECOND};
use crate::replicated_log::support::NODES;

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
        sleep(3 * SECOND).await;
        for member in members {
            assert_eq!(member.members().await.unwrap().len(), 4);
        }
    });
}

#[test]
fn leader_reaches_a_follower_whose_old_address_was_reused() {
    for is_graceful in [true, false] {
        run_cluster(1, async |cluster| {
            let nodes = Deployment::start(cluster, &NODES).await;
            let [leader, early, late] = nodes.by_role();
            if is_graceful {
                nodes.host(late).system.unwrap().shutdown().await.unwrap();
            }
            cluster.kill(late);
            cluster.restart_at(early, late).await;
            sleep(12 * SECOND).await;
            assert_eq!(nodes.increment(leader).await, Some(1));
            cluster.restart_at(late, "spare").await;
            nodes.assert_recovers(&NODES).await;
            assert_eq!(nodes.increment(late).await, Some(2));
        });
    }
}
