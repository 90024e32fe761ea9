//! The supervision of a node's background tasks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use greenroom::System;
use greenroom_cluster::{Cluster, ClusterError};
use tokio::time::timeout;

use crate::shop::{CounterMsg, Deployment, assert_contains, counters, start_in, stop};

/// Starts a node that delivers timers. Its clock panics once `is_broken` is set, and its delivery
/// task owns `owned`.
async fn start_delivery(is_broken: Arc<AtomicBool>, owned: Arc<()>) -> Cluster {
    let clock = move || {
        assert!(!is_broken.load(Ordering::Relaxed), "the clock is broken");
        UNIX_EPOCH
    };
    let builder = Deployment::default().builder("n1");
    let system = System::builder("shop").wall_clock(clock).build();
    let cluster = start_in(system, builder.voters([("n1", "n1:7000")])).await;
    let counters = counters(&cluster).await;
    let timers = cluster.timers("counters").await.expect("open the timers");
    let convert = move |_, _| -> CounterMsg { unreachable!("no timer is set: {owned:?}") };
    let delivery = cluster.deliver_timers(&timers, &counters, convert).await;
    delivery.expect("start the delivery");
    cluster
}

#[tokio::test(start_paused = true)]
async fn panic_in_a_background_task_fails_the_node() {
    let is_broken = Arc::new(AtomicBool::new(false));
    let cluster = start_delivery(Arc::clone(&is_broken), Arc::default()).await;
    is_broken.store(true, Ordering::Relaxed);
    let failed = timeout(Duration::from_secs(60), cluster.system().failed());
    let failure = failed.await.expect("the node fails");
    let is_task = matches!(failure.downcast_ref(), Some(ClusterError::Task { .. }));
    assert!(is_task, "expected the error of a task, got {failure}");
    let parts = ["task `timer delivery`", "the clock is broken"];
    assert_contains(&failure.to_string(), &parts);
    assert!(cluster.system().shutdown().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn background_tasks_have_ended_when_the_shutdown_returns() {
    let owned = Arc::new(());
    let cluster = start_delivery(Arc::default(), Arc::clone(&owned)).await;
    assert_eq!(Arc::strong_count(&owned), 2);
    stop(&cluster).await;
    assert_eq!(Arc::strong_count(&owned), 1);
}
