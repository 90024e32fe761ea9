//! Sharded actors as the members of a group.

use greenroom::testkit::run_cluster;
use tokio::time::sleep;

use super::SECOND;
use super::hosts::{CLIENT, Hosts};
use super::room::{Room, RoomMsg};

#[test]
fn sharded_member_outlasts_the_node_that_has_added_it() {
    run_cluster(0, async |cluster| {
        let hosts = Hosts::start::<Room>(cluster).await;
        for host in hosts.live.values() {
            host.node.share_groups::<RoomMsg>().await.unwrap();
        }

        let group = |node: &str| hosts.live[node].system.group::<RoomMsg>("open").unwrap();
        let sizes = async || {
            sleep(5 * SECOND).await;
            ["a", "b", "c"].map(|node| group(node).members().len())
        };

        group(CLIENT).join(&hosts.room(0));
        assert_eq!(sizes().await, [1; 3]);

        hosts.live[CLIENT].node.leave().await;
        assert_eq!(sizes().await, [1; 3]);

        group("b").leave(&hosts.live["b"].rooms.get(&0).unwrap());
        assert_eq!(sizes().await, [0; 3]);
    });
}

#[test]
fn sharded_members_miss_no_burst_that_fits_in_their_mailboxes() {
    run_cluster(0, async |cluster| {
        let hosts = Hosts::start::<Room>(cluster).await;
        let client = &hosts.live[CLIENT].system;
        let group = client.group::<RoomMsg>("open").unwrap();
        for key in 0..10 {
            group.join(&hosts.room(key));
        }

        // Together, these exceed the buffer of each shard.
        for _ in 0..100 {
            let report = group.try_broadcast(|| RoomMsg::Say(String::new()));
            assert_eq!(report.delivered, 10);
        }

        sleep(5 * SECOND).await;
        assert_eq!(client.dead_letter_counts().total(), 0);
    });
}
