//! What becomes of members, and of references to their actors.

use std::time::Duration;

use greenroom::StopReason;
use greenroom::prelude::*;
use greenroom::testkit::{for_seeds, run_cluster};
use greenroom_protocols::membership::Event;
use tokio::time::{Instant, sleep, timeout};

use super::nodes::{ClerkCalls, ClerkMsg, Members, NODES};

const fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

/// The names in all losses told.
fn lost(events: &[Event]) -> Vec<&str> {
    let lost = events.iter().filter_map(|event| match event {
        Event::Down(members) => Some(members),
        _ => None,
    });
    lost.flatten().map(|it| it.life.name.as_str()).collect()
}

async fn is_lost(clerk: &ActorRef<ClerkMsg>) {
    let why = clerk.terminated().await;
    assert!(matches!(why, StopReason::NodeLost), "{why:?}");
}

#[test]
fn who_refers_to_an_actor_is_told_when_its_node_has_died() {
    for_seeds(0..10, |seed| {
        run_cluster(seed, async |cluster| {
            let members = Members::start(cluster).await;
            let ann = members.of("ann");
            let (clerk, other) = (ann.clerk("cal").await, ann.clerk("dot").await);
            ann.take_events();
            cluster.kill("cal");
            let began = Instant::now();
            is_lost(&clerk).await;
            // The least time of a suspicion is 4 s.
            assert!((secs(4)..secs(15)).contains(&began.elapsed()));
            members.agree(&["ann", "bea", "dot", "eve"], secs(15)).await;
            assert_eq!(lost(&ann.take_events()), ["cal"]);
            other.greet().await.expect("dot is there");
        });
    });
}

#[test]
fn who_comes_back_is_another_member_and_old_references_stay_dead() {
    run_cluster(3, async |cluster| {
        let members = Members::start(cluster).await;
        let ann = members.of("ann");
        let clerk = ann.clerk("cal").await;
        let before = members.view("ann").await;
        ann.take_events();
        cluster.restart("cal").await; // Long before anybody could have suspected it.
        members.agree(&NODES, secs(10)).await;
        assert_ne!(members.view("ann").await, before);
        let events = ann.take_events();
        assert_eq!(lost(&events), ["cal"]);
        assert!(matches!(events.last(), Some(Event::Joined(it)) if it.life.name.as_str() == "cal"));
        is_lost(&clerk).await;
        ann.clerk("cal")
            .await
            .greet()
            .await
            .expect("it is there again");
    });
}

#[test]
fn a_short_silence_ends_nothing() {
    for_seeds(0..10, |seed| {
        run_cluster(seed, async |cluster| {
            let members = Members::start(cluster).await;
            let before = members.view("ann").await;
            let clerk = members.of("ann").clerk("cal").await;
            cluster.pause("cal");
            sleep(secs(3)).await;
            cluster.resume("cal");
            NODES.iter().for_each(|other| cluster.cut("dot", other));
            sleep(secs(40)).await;
            members.agree(&NODES, secs(1)).await;
            assert_eq!(members.view("ann").await, before);
            clerk.greet().await.expect("it is the same one");
        });
    });
}

#[test]
fn references_found_right_after_a_quick_restart_stay() {
    for_seeds(0..10, |seed| {
        run_cluster(seed, async |cluster| {
            let members = Members::start(cluster).await;
            cluster.restart("cal").await;
            let there = members.of("cal").clerk("ann").await;
            let back = members.of("eve").clerk("cal").await;
            // Until then all have heard that the life before is over.
            for _ in 0..10 {
                there.greet().await.expect("ann was never away");
                back.greet().await.expect("cal is back");
                sleep(secs(1)).await;
            }
        });
    });
}

#[test]
fn a_parted_cluster_goes_on_in_two_parts_and_finds_together() {
    for_seeds(0..5, |seed| {
        run_cluster(seed, async |cluster| {
            let members = Members::start(cluster).await;
            let (few, many) = (["ann", "bea"], ["cal", "dot", "eve"]);
            let before = members.view("eve").await;
            let across = members.of("eve").clerk("ann").await;
            let within = members.of("eve").clerk("cal").await;
            for (one, other) in few.iter().flat_map(|one| many.map(|other| (one, other))) {
                cluster.partition(one, other);
            }
            members.agree(&few, secs(60)).await;
            members.agree(&many, secs(60)).await;
            is_lost(&across).await;
            cluster.heal_all();
            members.agree(&NODES, secs(120)).await;
            let after = members.view("eve").await;
            let kept: Vec<_> = before.intersection(&after).map(|(name, _)| name).collect();
            assert_eq!(kept, many);
            within.greet().await.expect("it was never away");
            let asked = timeout(secs(5), across.greet()).await.expect("an answer");
            assert!(asked.is_err(), "it was down");
            members
                .of("eve")
                .clerk("ann")
                .await
                .greet()
                .await
                .expect("it is back");
        });
    });
}
