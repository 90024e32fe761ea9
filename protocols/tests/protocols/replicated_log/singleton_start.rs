//! Singletons whose start is interrupted.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use greenroom::{Actor, ActorRef, ActorResult, Context, testkit};
use greenroom_protocols::Epoch;
use greenroom_protocols::replicated_log::{GroupId, LeaderElection, LeaderLease};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::consistency::external::ManualElection;

/// Records each instance, and never finishes starting.
#[derive(Clone, Default)]
struct Starting(Arc<Mutex<Vec<ActorRef<()>>>>);

impl Actor for Starting {
    type Msg = ();

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        self.0.lock().push(ctx.myself());
        pending().await
    }

    async fn handle(&mut self, (): (), _: &mut Context<Self>) -> ActorResult {
        Ok(())
    }
}

fn elect(lease: &LeaderLease, term: u64) {
    lease.revoke();
    lease.on_elected(Epoch::new(GroupId(1), term));
    lease.extend(Duration::from_secs(60));
}

fn assert_starts_again_after(interrupt: fn(&LeaderLease, &ActorRef<()>)) {
    testkit::run(1, async |system| {
        let lease = LeaderLease::new(Instant::now());
        let instances = Starting::default();
        let election = LeaderElection::new(ManualElection(Arc::clone(&lease)));
        elect(&lease, 1);

        let actor = instances.clone();
        let factory = move |_| actor.clone();
        let task = tokio::spawn(async move { election.singleton(&system, "only", factory).await });
        sleep(Duration::from_secs(2)).await;

        interrupt(&lease, &instances.0.lock()[0]);
        sleep(Duration::from_secs(2)).await;
        let stopped = Vec::from_iter(instances.0.lock().iter().map(ActorRef::is_stopped));
        lease.close();
        task.await
            .expect("no panic")
            .expect("only the close ends it");
        assert_eq!(stopped, [true, false]);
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
