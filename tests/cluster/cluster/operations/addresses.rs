//! Addresses that are reused by another node.

use tokio::time::sleep;

use super::hosts::{Hosts, NODES, SECOND};

#[test]
fn leader_reaches_a_follower_whose_old_address_was_reused() {
    for is_graceful in [true, false] {
        Hosts::run(1, &NODES, async |hosts| {
            hosts.start_all().await;
            let [leader, early, late] = hosts.by_role();
            if is_graceful {
                let cluster = hosts.service(late).cluster;
                cluster.system().shutdown().await.unwrap();
            }

            hosts.world.kill(late);
            hosts.restart_at(early, late).await;
            sleep(12 * SECOND).await;
            assert_eq!(hosts.increment(leader).await, Some(1));

            hosts.restart_at(late, "spare").await;
            hosts.assert_recovers(&NODES).await;
            assert_eq!(hosts.increment(late).await, Some(2));
        });
    }
}
