//! The supervision of a node's background tasks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use greenroom::prelude::*;
use greenroom_cluster::ClusterError;
use tokio::time::{sleep, timeout};

use crate::shop::{
    CounterCalls as _, Deployment, VOTERS, assert_contains, counters, start_in, stop,
    wait_until_ready,
};

const MINUTE: Duration = Duration::from_secs(60);

struct Auditor;

#[actor]
impl Auditor {
    #[message]
    fn audit(&mut self) {}
}

/// Starts a singleton whose background task owns `owned`. The leader's task also clones it.
async fn start_singleton(cluster: &Cluster, owned: impl Clone + Send + Sync + 'static) {
    let factory = move |_| {
        let _owned = &owned;
        Auditor
    };
    let singleton = cluster.singleton("auditor", factory).await;
    singleton.expect("start the singleton");
}

async fn only_voter(system: System) -> Cluster {
    let builder = Deployment::default().builder("n1");
    start_in(system, builder.voters([("n1", "n1:7000")])).await
}

struct Brittle;

impl Clone for Brittle {
    fn clone(&self) -> Self {
        panic!("the factory is broken");
    }
}

#[tokio::test(start_paused = true)]
async fn panic_in_a_background_task_fails_the_node() {
    let cluster = only_voter(System::new("shop")).await;
    start_singleton(&cluster, Brittle).await;
    let failure = timeout(MINUTE, cluster.system().failed()).await.unwrap();
    let is_task = matches!(failure.downcast_ref(), Some(ClusterError::Task { .. }));
    assert!(is_task, "expected the error of a task, got {failure}");

    let parts = ["task `singleton`", "the factory is broken"];
    assert_contains(&failure.to_string(), &parts);
    assert!(cluster.system().shutdown().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn panic_in_a_task_of_durable_entities_fails_the_node() {
    static IS_BROKEN: AtomicBool = AtomicBool::new(false);

    let clock = || {
        assert!(!IS_BROKEN.load(Ordering::Relaxed), "the clock is broken");
        UNIX_EPOCH
    };
    let cluster = only_voter(System::builder("shop").wall_clock(clock).build()).await;

    // While a timer is set, a task watches the clock.
    let call = counters(&cluster).await.get("a").add_after(MINUTE, 1);
    call.timeout(MINUTE).await.unwrap();
    IS_BROKEN.store(true, Ordering::Relaxed);

    let failure = timeout(MINUTE, cluster.system().failed()).await.unwrap();
    assert_contains(&failure.to_string(), &["task of the entities \"counters\""]);
    assert!(cluster.system().shutdown().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn background_tasks_have_ended_when_the_shutdown_returns() {
    let nodes = Deployment::default().start_all(&VOTERS).await;
    let owned = VOTERS.map(Arc::new);
    for (node, owned) in nodes.iter().zip(&owned) {
        start_singleton(node, Arc::clone(owned)).await;
    }

    wait_until_ready(&nodes).await;
    sleep(Duration::from_secs(3)).await;

    // On the leader, the actor has a copy too.
    let follower = owned
        .iter()
        .position(|handle| Arc::strong_count(handle) == 2);
    let follower = follower.unwrap();
    stop(&nodes[follower]).await;
    assert_eq!(Arc::strong_count(&owned[follower]), 1);
}
