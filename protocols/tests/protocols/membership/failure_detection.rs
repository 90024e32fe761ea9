//! Failure detection, and its effect on members and on references to their actors.

use std::time::Duration;

use greenroom::StopReason;
use greenroom::prelude::*;
use greenroom::testkit::{for_seeds, run_cluster};
use greenroom_protocols::membership::MembershipEvent;
use greenroom_support::effort;
use tokio::time::{Instant, sleep, timeout};

use super::support::{GreeterCalls, GreeterMsg, NODES, TestMembers};

const fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

/// Returns the names of the members in all `Down` events.
fn down_names(events: &[MembershipEvent]) -> Vec<&str> {
    let down = events.iter().filter_map(|event| match event {
        MembershipEvent::Down(members) => Some(members),
        _ => None,
    });
    down.flatten()
        .map(|member| member.id.name.as_str())
        .collect()
}

async fn assert_node_lost(greeter: &ActorRef<GreeterMsg>) {
    let reason = greeter.terminated().await;
    assert!(matches!(reason, StopReason::NodeLost), "{reason:?}");
}

#[test]
fn watcher_is_notified_when_a_node_goes_down() {
    for_seeds(effort::seeds(0..10), |seed| {
        run_cluster(seed, async |cluster| {
            let members = TestMembers::start(cluster).await;
            let ann = members.get("ann");
            let greeter = ann.lookup_greeter("cal").await;
            let other = ann.lookup_greeter("dot").await;
            ann.take_events();
            cluster.kill("cal");

            let start_time = Instant::now();
            assert_node_lost(&greeter).await;

            // The minimum suspicion timeout is 4 s.
            assert!((secs(4)..secs(15)).contains(&start_time.elapsed()));
            members
                .wait_for_convergence(&["ann", "bea", "dot", "eve"], secs(15))
                .await;
            assert_eq!(down_names(&ann.take_events()), ["cal"]);

            other.greet().await.expect("dot is still reachable");
        });
    });
}

#[test]
fn restarted_node_has_new_generation_and_old_refs_stay_dead() {
    run_cluster(3, async |cluster| {
        let members = TestMembers::start(cluster).await;
        let ann = members.get("ann");
        let greeter = ann.lookup_greeter("cal").await;
        let before = members.view("ann").await;
        ann.take_events();
        cluster.restart("cal").await; // Restarts well before any member could suspect it.
        members.wait_for_convergence(&NODES, secs(10)).await;
        assert_ne!(members.view("ann").await, before);

        let events = ann.take_events();
        assert_eq!(down_names(&events), ["cal"]);
        assert!(matches!(
            events.last(),
            Some(MembershipEvent::Joined(member)) if member.id.name.as_str() == "cal"
        ));
        assert_node_lost(&greeter).await;

        ann.lookup_greeter("cal")
            .await
            .greet()
            .await
            .expect("the new generation is reachable");
    });
}

#[test]
fn short_pause_or_connection_reset_marks_no_member_down() {
    for_seeds(effort::seeds(0..10), |seed| {
        run_cluster(seed, async |cluster| {
            let members = TestMembers::start(cluster).await;
            let before = members.view("ann").await;
            let greeter = members.get("ann").lookup_greeter("cal").await;
            cluster.pause("cal");
            sleep(secs(3)).await;
            cluster.resume("cal");
            NODES
                .iter()
                .for_each(|other| cluster.reset_connections("dot", other));

            sleep(secs(40)).await;
            members.wait_for_convergence(&NODES, secs(1)).await;
            assert_eq!(members.view("ann").await, before);

            greeter.greet().await.expect("the reference is still valid");
        });
    });
}

#[test]
fn refs_resolved_right_after_a_quick_restart_stay_valid() {
    for_seeds(effort::seeds(0..10), |seed| {
        run_cluster(seed, async |cluster| {
            let members = TestMembers::start(cluster).await;
            cluster.restart("cal").await;
            let ann_greeter = members.get("cal").lookup_greeter("ann").await;
            let cal_greeter = members.get("eve").lookup_greeter("cal").await;

            // Within these 10 s, all members learn that the previous generation is down.
            for _ in 0..10 {
                ann_greeter.greet().await.expect("ann stays reachable");
                cal_greeter.greet().await.expect("the new cal is reachable");
                sleep(secs(1)).await;
            }
        });
    });
}

#[test]
fn partitioned_cluster_splits_and_merges_after_healing() {
    for_seeds(effort::seeds(0..5), |seed| {
        run_cluster(seed, async |cluster| {
            let members = TestMembers::start(cluster).await;
            let minority = ["ann", "bea"];
            let majority = ["cal", "dot", "eve"];
            let before = members.view("eve").await;
            let other_side = members.get("eve").lookup_greeter("ann").await;
            let same_side = members.get("eve").lookup_greeter("cal").await;

            for (a, b) in minority.iter().flat_map(|a| majority.map(|b| (a, b))) {
                cluster.partition(a, b);
            }

            members.wait_for_convergence(&minority, secs(60)).await;
            members.wait_for_convergence(&majority, secs(60)).await;
            assert_node_lost(&other_side).await;

            sleep(secs(3)).await;
            let ann = members.get("ann");
            let neighbor = ann.lookup_greeter("bea").await;
            ann.take_events();

            cluster.heal_all();
            members.wait_for_convergence(&NODES, secs(10)).await;
            assert_eq!(down_names(&ann.take_events()), [""; 0]);
            neighbor.greet().await.expect("bea was never lost");

            let after = members.view("eve").await;
            let unchanged: Vec<_> = before.intersection(&after).map(|(name, _)| name).collect();
            assert_eq!(unchanged, majority);

            same_side
                .greet()
                .await
                .expect("the majority stays reachable");

            let result = timeout(secs(5), other_side.greet())
                .await
                .expect("the ask does not hang");
            assert!(result.is_err(), "a reference to a downed node stays dead");

            members
                .get("eve")
                .lookup_greeter("ann")
                .await
                .greet()
                .await
                .expect("ann is reachable again");
        });
    });
}
