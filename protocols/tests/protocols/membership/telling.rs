//! What members tell each other.

use std::time::Duration;

use greenroom::testkit::run_cluster;
use greenroom_protocols::membership::{Event, Life, Membership, NoMember, Notice, Profile, State};
use tokio::time::{sleep, timeout};

use super::nodes::{ClerkCalls, Members, NODES};

#[test]
fn all_hear_a_notice_once_and_see_a_new_profile() {
    run_cluster(1, async |cluster| {
        let members = Members::start(cluster).await;
        NODES
            .iter()
            .for_each(|name| drop(members.of(name).take_events()));
        let ann = members.of("ann").membership;
        let notice = Notice::new("the prices have changed").expect("it is short");
        ann.broadcast(notice.clone()).await.expect("it is a member");
        let till = Profile::default().tag("till").expect("it is short");
        ann.describe(till.clone()).await.expect("it is a member");
        sleep(Duration::from_secs(10)).await;
        for name in &NODES[1..] {
            let events = members.of(name).take_events();
            let by_ann = |by: &Life| by.name.as_str() == "ann";
            let heard =
                |it: &&Event| matches!(it, Event::Heard(by, it) if by_ann(by) && *it == notice);
            let updated = |it: &&Event| matches!(it, Event::Updated(it) if it.profile == till);
            assert_eq!(events.iter().filter(heard).count(), 1, "{name}: {events:?}");
            assert_eq!(
                events.iter().filter(updated).count(),
                1,
                "{name}: {events:?}"
            );
        }
    });
}

#[test]
fn who_leaves_is_not_lost_and_is_no_member_any_more() {
    run_cluster(2, async |cluster| {
        let members = Members::start(cluster).await;
        let ann = members.of("ann");
        ann.take_events();
        let eve = members.of("eve");
        eve.membership.leave().await.expect("it is a member");
        assert_eq!(eve.membership.members().await, Err(NoMember));
        members.agree(&NODES[..4], Duration::from_secs(1)).await;
        let state = ann.membership.state("eve".parse().expect("a name")).await;
        assert!(matches!(state, Ok(Some((State::Left, _)))), "{state:?}");
        let events = ann.take_events();
        assert!(matches!(&events[..], [Event::Left(_)]), "{events:?}");
        // Its node is there all the same.
        ann.clerk("eve").await.greet().await.expect("it answers");

        let again = Membership::of(&eve.node).address("eve").seeds(["ann"]);
        let again = again.start(&eve.system).await.expect("it is no member");
        sleep(Duration::from_secs(10)).await;
        for view in [again.members().await, ann.membership.members().await] {
            assert_eq!(view.map(|members| members.len()), Ok(NODES.len()));
        }
        let clerk = ann.clerk("eve").await;
        sleep(Duration::from_secs(30)).await;
        clerk.greet().await.expect("it is a member again");
    });
}

#[test]
fn a_system_that_shuts_down_takes_leave() {
    run_cluster(4, async |cluster| {
        let members = Members::start(cluster).await;
        let ann = members.of("ann");
        ann.take_events();
        members.of("eve").system.shutdown().await.expect("it ends");
        sleep(Duration::from_secs(60)).await;
        let events = ann.take_events();
        assert!(matches!(&events[..], [Event::Left(_)]), "{events:?}");
    });
}

#[test]
fn all_nodes_can_end_together_after_a_long_silence() {
    run_cluster(6, async |cluster| {
        let members = Members::start(cluster).await;
        members
            .of("eve")
            .membership
            .leave()
            .await
            .expect("a member");
        // Connections rest by now.
        sleep(Duration::from_secs(200)).await;
        let ends = NODES.map(|name| {
            let system = members.of(name).system;
            tokio::spawn(async move { system.shutdown().await })
        });
        for end in ends {
            end.await.expect("no panic").expect("nobody waits");
        }
    });
}

#[test]
fn who_watches_somebody_that_left_hears_of_its_end() {
    run_cluster(5, async |cluster| {
        let members = Members::start(cluster).await;
        let clerk = members.of("ann").clerk("eve").await;
        let eve = members.of("eve").membership;
        eve.leave().await.expect("it is a member");
        cluster.kill("eve");
        let end = timeout(Duration::from_secs(20), clerk.terminated()).await;
        assert!(end.is_ok(), "nobody tells");
    });
}

#[test]
fn connections_that_nobody_needed_for_long_are_there_when_they_are_needed() {
    run_cluster(3, async |cluster| {
        let members = Members::start(cluster).await;
        let clerks = [("ann", "eve"), ("eve", "ann"), ("cal", "bea")];
        let mut found = Vec::new();
        for (from, to) in clerks {
            found.push(members.of(from).clerk(to).await);
        }
        for _ in 0..3 {
            sleep(Duration::from_secs(600)).await;
            for clerk in &found {
                clerk.greet().await.expect("it is still there");
            }
        }
    });
}
