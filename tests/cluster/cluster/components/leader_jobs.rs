//! Jobs that run on the leader or under a lock, when they panic or their node shuts down.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::{join, pending};
use greenroom::cluster::Lock;
use greenroom::lock::LockError;
use greenroom::prelude::*;
use greenroom::replicated_log::Leadership;
use greenroom::testkit::ClusterFault::Crash;
use greenroom_support::logs::{Filter, Logs};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tracing::Level;

use crate::shop::{Deployment, VOTERS, simulation, stop, wait_until_ready};

const SECOND: Duration = Duration::from_secs(1);
const TTL: Duration = Duration::from_secs(60);

/// The time that a job needs after it is asked to stop, and when the next node must have it at the
/// latest. The grace period is 5 s.
const STOP_TIMES: [(Duration, Duration); 2] = [
    (Duration::from_secs(3), Duration::from_millis(3_700)),
    (Duration::from_secs(600), Duration::from_millis(5_700)),
];

async fn start_nodes() -> Vec<Cluster> {
    let nodes = Deployment::default().start_all(&VOTERS).await;
    wait_until_ready(&nodes).await;
    nodes
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn job_that_panics_is_reported_and_runs_again_with_a_backoff() {
    let nodes = start_nodes().await;
    let logs = Logs::capture(Filter::AtLeast(Level::ERROR));
    let starts = Arc::<Mutex<Vec<Instant>>>::default();
    for node in &nodes {
        let election = node.election().await.unwrap();
        let starts = Arc::clone(&starts);
        let job = async move |_: Leadership| {
            starts.lock().push(Instant::now());
            assert!(starts.lock().len() > 6, "one bad row");
            pending::<()>().await;
        };
        tokio::spawn(async move { election.while_leading(job).await });
    }

    sleep(5 * SECOND).await;
    let starts = starts.lock().clone();
    assert_eq!(starts.len(), 7);
    assert!(starts[6] - starts[5] > (starts[1] - starts[0]) * 8);
    logs.assert_count(&["a leader's task has panicked", "one bad row"], 6);
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn shutdown_lets_the_job_of_a_leader_finish_and_then_hands_over() {
    for (stop_time, latest_handover) in STOP_TIMES {
        let nodes = start_nodes().await;
        let events = Arc::<Mutex<Vec<(usize, &str)>>>::default();
        for (index, node) in nodes.iter().enumerate() {
            let election = node.election().await.unwrap();
            let events = Arc::clone(&events);
            let job = async move |leadership: Leadership| {
                events.lock().push((index, "started"));
                leadership.stopping().await;
                sleep(stop_time).await;
                assert!(leadership.epoch().is_some(), "the node still leads");
                events.lock().push((index, "finished"));
            };
            tokio::spawn(async move { election.while_leading(job).await });
        }

        sleep(SECOND).await;
        let (leader, _) = events.lock().remove(0);
        join(stop(&nodes[leader]), async {
            sleep(latest_handover).await;
            let mut events = events.lock().clone();
            assert_eq!(events.pop().map(|(_, event)| event), Some("started"));
            let has_finished = events == [(leader, "finished")];
            assert_eq!(has_finished, stop_time < latest_handover, "{events:?}");
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn shutdown_lets_the_holder_of_a_lock_finish_and_then_releases_it() {
    for (stop_time, latest_handover) in STOP_TIMES {
        let nodes = start_nodes().await;
        let lock = nodes[0].lock("import").await.unwrap();
        let other = nodes[1].lock("import").await.unwrap();

        let hold = lock.run(TTL, async |lease| {
            lease.stopping().await;
            sleep(stop_time).await;
            lease.fence(()).is_some()
        });
        let take_over = async {
            sleep(SECOND).await;
            let started_at = Instant::now();
            let acquired = other.run(TTL, async |_| started_at.elapsed());
            join(stop(&nodes[0]), acquired).await.1.unwrap()
        };
        let (result, handover) = join(hold, take_over).await;

        let is_in_time = stop_time < latest_handover;
        let expected = is_in_time.then_some(true).ok_or(LockError::ShuttingDown);
        assert_eq!(result, expected);
        assert!(handover < latest_handover, "{handover:?}");

        let late = lock.run(TTL, async |_| ()).await;
        assert_eq!(late, Err(LockError::ShuttingDown));
    }
}

struct Importer(Lock);

#[actor]
impl Importer {
    #[message]
    async fn import_until_stop(&mut self) -> ActorResult {
        Ok(self
            .0
            .run(TTL, async |lease| lease.stopping().await)
            .await?)
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn handlers_learn_of_a_shutdown_from_their_lease_and_can_still_take_locks() {
    let nodes = start_nodes().await;
    let lock = nodes[0].lock("import").await.unwrap();
    let importer = nodes[0].system().spawn_value(Importer(lock)).await.unwrap();
    for _ in 0..2 {
        importer.import_until_stop().await.unwrap();
    }

    // This fails if a message is lost or its handler fails.
    sleep(SECOND).await;
    stop(&nodes[0]).await;
}

#[tokio::test(start_paused = true)]
async fn held_lock_is_not_tried_successfully_and_cannot_be_awaited_by_its_holder() {
    let nodes = start_nodes().await;
    let lock = nodes[0].lock("import").await.unwrap();
    let other = nodes[1].lock("import").await.unwrap();

    let while_held = lock.try_run(TTL, async |_| {
        assert_eq!(other.try_run(TTL, async |_| ()).await, Ok(None));
        assert_eq!(lock.try_run(TTL, async |_| ()).await, Ok(None));
        lock.run(TTL, async |_| ()).await
    });
    assert_eq!(while_held.await, Ok(Some(Err(LockError::Nested))));

    // The attempts that gave up have left no reservation.
    let third = nodes[2].lock("import").await.unwrap();
    assert_eq!(third.try_run(TTL, async |_| 7).await, Ok(Some(7)));
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn lock_of_a_crashed_holder_is_free_after_its_ttl_without_a_waiter() {
    const TTL: Duration = Duration::from_secs(10);

    let nodes = simulation(3, async |cluster: Cluster| {
        cluster.lock("import").await.expect("the node runs")
    });
    nodes.run(0..1, async |sim| {
        let holder = sim.call(0, async |lock| {
            lock.run(TTL, async |_| pending::<()>().await).await
        });
        let others = async {
            // The leader leaves a renewed lease alone.
            sleep(2 * TTL).await;
            let tried = sim.node(1).await.try_run(TTL, async |_| ()).await;
            assert_eq!(tried, Ok(None));

            // This node has never seen the lease.
            sim.inject(Crash(0));
            sleep(TTL + 5 * SECOND).await;
            let tried = sim.node(2).await.try_run(TTL, async |_| ()).await;
            assert_eq!(tried, Ok(Some(())));
        };

        let (ended, ()) = join(holder, others).await;
        assert_eq!(ended, None);
    });
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn watch_starts_with_the_current_members_and_ends_with_the_node() {
    let nodes = start_nodes().await;
    sleep(5 * SECOND).await;

    let mut sizes = nodes[0].membership().watch().map(|members| members.len());
    assert_eq!(sizes.next().await, Some(3));

    stop(&nodes[2]).await;
    assert_eq!(sizes.next().await, Some(2));

    stop(&nodes[0]).await;
    while sizes.next().await.is_some() {}
}
