//! The supervision of a node's background tasks.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use greenroom::prelude::*;
use tokio::time::timeout;

use crate::shop::{CounterCalls as _, Deployment, assert_contains, counters, start_in};

const MINUTE: Duration = Duration::from_secs(60);

async fn only_voter(system: System) -> Cluster {
    let builder = Deployment::default().builder("n1");
    start_in(system, builder.voters([("n1", "n1:7000")])).await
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
