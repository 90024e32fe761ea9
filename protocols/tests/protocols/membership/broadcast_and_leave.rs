//! Broadcasts, metadata updates and graceful leave.

use std::time::Duration;

use futures::future::join;
use greenroom::testkit::run_cluster;
use greenroom_protocols::membership::{
    BroadcastPayload, MemberId, MemberState, Membership, MembershipEvent, Metadata, NotAMember,
};
use tokio::time::{sleep, timeout};

use super::support::{GreeterCalls, NODES, TestMembers};

#[test]
fn broadcast_and_metadata_update_reach_every_member_once() {
    run_cluster(1, async |cluster| {
        let members = TestMembers::start(cluster).await;
        NODES
            .iter()
            .for_each(|name| drop(members.get(name).take_events()));

        let ann = members.get("ann").membership;
        let payload = BroadcastPayload::new("the prices have changed").expect("payload fits");
        ann.broadcast(payload.clone())
            .await
            .expect("ann is a member");

        let metadata = Metadata::default()
            .tag("till")
            .expect("within the size limit");
        ann.set_metadata(metadata.clone())
            .await
            .expect("ann is a member");
        sleep(Duration::from_secs(10)).await;

        for name in &NODES[1..] {
            let events = members.get(name).take_events();
            let is_ann = |sender: &MemberId| sender.name.as_str() == "ann";
            let is_broadcast = |event: &&MembershipEvent| {
                matches!(event, MembershipEvent::BroadcastReceived(sender, received)
                    if is_ann(sender) && *received == payload)
            };
            let is_update = |event: &&MembershipEvent| {
                matches!(event, MembershipEvent::Updated(member)
                    if member.metadata == metadata)
            };
            assert_eq!(
                events.iter().filter(is_broadcast).count(),
                1,
                "{name}: {events:?}"
            );
            assert_eq!(
                events.iter().filter(is_update).count(),
                1,
                "{name}: {events:?}"
            );
        }
    });
}

#[test]
fn graceful_leave_is_reported_as_left_and_allows_rejoin() {
    run_cluster(2, async |cluster| {
        let members = TestMembers::start(cluster).await;
        let ann = members.get("ann");
        ann.take_events();

        let eve = members.get("eve");
        eve.membership.leave().await.expect("eve is a member");
        assert!(matches!(
            eve.membership.members().await,
            Err(NotAMember { .. })
        ));

        members
            .wait_for_convergence(&NODES[..4], Duration::from_secs(1))
            .await;

        let state = ann
            .membership
            .state("eve".parse().expect("valid name"))
            .await;
        assert!(
            matches!(state, Ok(Some((MemberState::Left, _)))),
            "{state:?}"
        );

        let events = ann.take_events();
        assert!(
            matches!(&events[..], [MembershipEvent::Left(_)]),
            "{events:?}"
        );

        // The node stays reachable after it has left the cluster.
        ann.lookup_greeter("eve")
            .await
            .greet()
            .await
            .expect("the actor replies");

        let rejoined = Membership::builder(&eve.node)
            .advertise_address("eve")
            .seeds(["ann"]);
        let rejoined = rejoined.start(&eve.system).await.expect("eve can rejoin");
        sleep(Duration::from_secs(10)).await;

        for view in [rejoined.members().await, ann.membership.members().await] {
            assert_eq!(view.map(|members| members.len()), Ok(NODES.len()));
        }

        let greeter = ann.lookup_greeter("eve").await;
        sleep(Duration::from_secs(30)).await;
        greeter.greet().await.expect("eve is a member again");
    });
}

#[test]
fn system_shutdown_leaves_the_cluster_gracefully() {
    run_cluster(4, async |cluster| {
        let members = TestMembers::start(cluster).await;
        let ann = members.get("ann");
        ann.take_events();

        members
            .get("eve")
            .system
            .shutdown()
            .await
            .expect("shutdown succeeds");

        sleep(Duration::from_secs(60)).await;
        let events = ann.take_events();
        assert!(
            matches!(&events[..], [MembershipEvent::Left(_)]),
            "{events:?}"
        );
    });
}

#[test]
fn leave_reaches_the_members_after_a_short_outage() {
    run_cluster(8, async |cluster| {
        let members = TestMembers::start(cluster).await;
        let ann = members.get("ann");
        ann.take_events();

        cluster.isolate(&["eve"]);
        for name in NODES.into_iter().filter(|name| *name != "eve") {
            cluster.reset_connections(name, "eve");
        }
        let heal = async {
            sleep(Duration::from_secs(1)).await;
            cluster.heal_all();
        };
        let (left, ()) = join(members.get("eve").membership.leave(), heal).await;
        left.expect("eve is a member");

        sleep(Duration::from_secs(60)).await;
        let events = ann.take_events();
        assert!(
            matches!(events.last(), Some(MembershipEvent::Left(_))),
            "{events:?}"
        );
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn gossip_for_unreachable_members_neither_delays_the_leave_nor_is_lost_work() {
    // The connections fail some seconds into the partition, and each packet then waits for a dial.
    for seconds in [0, 3, 6, 9, 12, 15, 30] {
        run_cluster(7, async |cluster| {
            let members = TestMembers::start(cluster).await;
            cluster.isolate(&["eve"]);
            sleep(Duration::from_secs(seconds)).await;

            let eve = members.get("eve");
            let leave = timeout(Duration::from_secs(6), eve.membership.leave());
            let (shutdown, left) = join(eve.system.shutdown(), leave).await;
            assert!(left.is_ok(), "after {seconds} s, the leave is delayed");

            // It can fail all the same, because the peers acknowledge nothing.
            if let Err(error) = shutdown {
                assert!(error.lost_work.is_empty(), "after {seconds} s: {error}");
            }
            cluster.kill("eve");
        });
    }
}

#[test]
fn all_nodes_shut_down_together_after_a_long_idle_period() {
    run_cluster(6, async |cluster| {
        let members = TestMembers::start(cluster).await;
        members
            .get("eve")
            .membership
            .leave()
            .await
            .expect("eve is a member");

        // Waits until the connections are idle.
        sleep(Duration::from_secs(200)).await;
        let shutdowns = NODES.map(|name| {
            let system = members.get(name).system;
            tokio::spawn(async move { system.shutdown().await })
        });

        for shutdown in shutdowns {
            shutdown
                .await
                .expect("no panic")
                .expect("shutdown does not hang");
        }
    });
}

#[test]
fn watcher_is_notified_when_a_node_dies_after_leaving() {
    run_cluster(5, async |cluster| {
        let members = TestMembers::start(cluster).await;
        let greeter = members.get("ann").lookup_greeter("eve").await;
        let eve = members.get("eve").membership;
        eve.leave().await.expect("eve is a member");
        cluster.kill("eve");

        let terminated = timeout(Duration::from_secs(20), greeter.terminated()).await;
        assert!(terminated.is_ok(), "the watcher was not notified");
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn remote_refs_work_after_long_idle_periods() {
    run_cluster(3, async |cluster| {
        let members = TestMembers::start(cluster).await;
        let pairs = [("ann", "eve"), ("eve", "ann"), ("cal", "bea")];
        let mut greeters = Vec::new();
        for (from, to) in pairs {
            greeters.push(members.get(from).lookup_greeter(to).await);
        }

        for _ in 0..3 {
            sleep(Duration::from_secs(600)).await;
            for greeter in &greeters {
                greeter.greet().await.expect("the reference is still valid");
            }
        }
    });
}
