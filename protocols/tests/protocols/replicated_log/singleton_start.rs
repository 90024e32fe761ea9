//! Singletons whose start is interrupted.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::testkit;
use greenroom_protocols::Epoch;
use greenroom_protocols::replicated_log::{GroupId, LeaderElection, LeaderLease};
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
