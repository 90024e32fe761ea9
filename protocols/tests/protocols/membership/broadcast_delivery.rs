//! Bursts of broadcasts, their backpressure, and the streams that receive them.

use std::time::Duration;

use futures::future::{join, join3};
use futures::{Stream, StreamExt};
use greenroom::testkit::run_cluster;
use greenroom_protocols::membership::{BroadcastPayload, MemberId, Membership, MembershipEvent};
use tokio::time::{Instant, sleep};

use super::support::TestMembers;

const fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

/// Broadcasts the numbers below `count`, and returns how long that has taken.
async fn count_to(membership: &Membership, count: u32) -> Duration {
    let start = Instant::now();
    for number in 0..count {
        let payload = BroadcastPayload::new(format!("{number:50}")).expect("payload fits");
        membership.broadcast(payload).await.expect("is a member");
    }

    start.elapsed()
}

async fn expect_numbers(broadcasts: impl Stream<Item = (MemberId, BroadcastPayload)>, count: u32) {
    let parse = |(_, payload): (_, BroadcastPayload)| {
        let text = String::from_utf8_lossy(&payload);
        text.trim().parse::<u32>().expect("is a number")
    };
    let numbers: Vec<_> = broadcasts.take(count as usize).map(parse).collect().await;
    assert!(numbers.into_iter().eq(0..count));
}

#[test]
fn burst_waits_for_a_crashed_member_only_until_it_is_down() {
    run_cluster(1, async |cluster| {
        let members = TestMembers::start(cluster).await;
        let broadcasts = members.get("bea").membership.broadcasts();
        cluster.kill("eve");

        let ann = members.get("ann").membership;
        let (took, ()) = join(count_to(&ann, 3_000), expect_numbers(broadcasts, 3_000)).await;
        assert!((secs(4)..secs(15)).contains(&took), "{took:?}");
    });
}

#[test]
fn burst_waits_for_a_slow_reader_and_costs_no_member() {
    run_cluster(2, async |cluster| {
        let members = TestMembers::start(cluster).await;
        let before = members.view("bea").await;
        let slow = members.get("bea").membership.broadcasts();
        let quick = members.get("cal").membership.broadcasts();
        let read_late = async {
            sleep(secs(30)).await;
            expect_numbers(slow, 3_000).await;
        };

        let ann = members.get("ann").membership;
        let (took, ..) = join3(
            count_to(&ann, 3_000),
            read_late,
            expect_numbers(quick, 3_000),
        )
        .await;
        assert!(took >= secs(30), "{took:?}");
        assert_eq!(members.view("bea").await, before);
    });
}

#[test]
fn shutdown_delivers_the_last_broadcasts_and_ends_the_streams() {
    run_cluster(3, async |cluster| {
        let members = TestMembers::start(cluster).await;
        let [ann, bea] = ["ann", "bea"].map(|name| members.get(name));
        let own_events = ann.membership.event_stream();
        let unread = bea.membership.broadcasts();
        let mut changes = bea.membership.event_stream();
        let broadcasts = bea.membership.broadcasts();

        count_to(&ann.membership, 1_000).await;
        ann.system.shutdown().await.expect("shutdown succeeds");
        expect_numbers(broadcasts, 1_000).await;

        let own_events: Vec<_> = own_events.collect().await;
        assert_eq!(own_events.last(), Some(&MembershipEvent::LeaveCompleted));
        let late = BroadcastPayload::new("late").expect("payload fits");
        assert!(ann.membership.broadcast(late).await.is_err());
        assert!(ann.membership.broadcasts().next().await.is_none());

        // A full stream does not hold up its own node's shutdown.
        count_to(&members.get("cal").membership, 100).await;
        sleep(secs(1)).await;

        // Nor does it hide a change.
        cluster.kill("cal");
        while !matches!(changes.next().await.unwrap(), MembershipEvent::Down(_)) {}

        bea.system.shutdown().await.expect("shutdown succeeds");
        assert_eq!(unread.count().await, 1_024);
    });
}
