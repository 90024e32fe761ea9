//! Singletons whose start is interrupted, and leaders' tasks whose lease lapses.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::testkit;
use greenroom_protocols::Epoch;
use greenroom_protocols::replicated_log::{GroupId, LeaderElection, LeaderLease, Leadership};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::support::start_sole_node;
use crate::consistency::external::ManualElection;

/// Records each instance, and never finishes starting.
#[derive(Clone, Default)]
struct Starting(Arc<Mutex<Vec<ActorRef<StartingMsg>>>>);

#[actor(remote = "test/starting@1")]
impl Starting {
    #[started]
    async fn hang(&mut self, ctx: &mut Context<Self>) {
        self.0.lock().push(ctx.myself());
        pending::<()>().await;
    }

    #[message]
    fn ping(&mut self) {}
}

fn elect(lease: &LeaderLease, term: u64) {
    lease.revoke();
    lease.on_elected(Epoch::new(GroupId(1), term));
    lease.extend(Duration::from_secs(60));
}

fn assert_starts_again_after(interrupt: fn(&LeaderLease, &ActorRef<StartingMsg>)) {
    testkit::run(1, async |system| {
        let lease = LeaderLease::new(Instant::now());
        let instances = Starting::default();
        let election = LeaderElection::new(&system, ManualElection(Arc::clone(&lease)));
        elect(&lease, 1);

        let actor = instances.clone();
        let factory = move |_| actor.clone();
        let node = start_sole_node(&system, "ann").await;
        let singleton = election.singleton(&node, "only", factory).await;
        singleton.expect("the name is free");
        sleep(Duration::from_secs(2)).await;

        interrupt(&lease, &instances.0.lock()[0]);
        sleep(Duration::from_secs(2)).await;
        let stopped = Vec::from_iter(instances.0.lock().iter().map(ActorRef::is_stopped));
        assert_eq!(stopped, [true, false]);

        // A graceful stop would wait for the start.
        lease.close();
        sleep(Duration::from_secs(1)).await;
    });
}

#[test]
fn singleton_starts_again_if_its_node_is_reelected_during_the_start() {
    assert_starts_again_after(|lease, _| elect(lease, 2));
}

#[test]
fn singleton_starts_again_if_it_is_killed_during_the_start() {
    assert_starts_again_after(|_, actor| actor.kill());
}

#[test]
fn task_runs_again_after_a_lapse_only_if_that_was_long_or_it_has_seen_it() {
    for (lapse_secs, looks, expected_runs) in [(9, false, 1), (11, false, 2), (1, true, 2)] {
        testkit::run(1, async |system| {
            let lease = LeaderLease::new(Instant::now());
            let election = LeaderElection::new(&system, ManualElection(Arc::clone(&lease)));
            elect(&lease, 1);

            let runs = Arc::new(Mutex::new(0));
            let (counter, expiring) = (Arc::clone(&runs), Arc::clone(&lease));
            let task = async move |leadership: Leadership| {
                *counter.lock() += 1;
                if *counter.lock() == 1 {
                    // The lease expires in the middle of a poll.
                    expiring.extend(Duration::ZERO);
                    if looks && leadership.epoch().is_none() {
                        return;
                    }
                    sleep(Duration::from_millis(1)).await;
                }
            };
            tokio::spawn(async move { election.while_leading(task).await });

            sleep(Duration::from_secs(lapse_secs)).await;
            lease.extend(Duration::from_secs(60));
            sleep(Duration::from_secs(1)).await;
            assert_eq!(*runs.lock(), expected_runs, "after {lapse_secs} s");
        });
    }
}
