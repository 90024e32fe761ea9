//! Pools that scale with the mailbox utilization of their workers.

use std::time::Duration;

use greenroom::prelude::*;
use greenroom::{Autoscale, PoolError, Routing};

use super::{Job, JobLog};

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

async fn spawn_pool(
    system: &System,
    job_log: &JobLog,
    workers: usize,
) -> Result<Pool<Job>, PoolError> {
    let autoscale = Autoscale::new(2, 8)
        .watermarks(0.1, 0.5)
        .scale_down_after(3);
    system
        .pool("pool", workers, job_log.factory())
        .routing(Routing::least_loaded())
        .mailbox(|mailbox| mailbox.capacity(10))
        .autoscale(autoscale)
        .await
}

#[tokio::test(start_paused = true)]
async fn pool_grows_under_load_and_shrinks_when_idle() {
    let system = System::new("pools");
    let job_log = JobLog::default();
    let pool = spawn_pool(&system, &job_log, 2).await.expect("pool starts");
    assert!(pool.mailbox_utilization() == 0.0);

    // Each job takes 1 s, so 5 jobs per second overload two or three workers.
    let mut max_size = 0;
    let mut refused = 0;
    for key in 0..200 {
        refused += u32::from(pool.try_tell(Job::Work(key)).is_err());
        tokio::time::sleep(Duration::from_millis(200)).await;
        max_size = max_size.max(pool.size());
    }

    assert!((5..=8).contains(&max_size), "{max_size}");
    assert_eq!(refused, 0, "the pool should grow before a mailbox fills");

    tokio::time::sleep(seconds(60)).await;
    assert_eq!(pool.size(), 2);
    assert_eq!(
        system.dead_letter_counts().total(),
        0,
        "removed workers should drain their mailboxes"
    );
}

#[tokio::test(start_paused = true)]
async fn autoscaling_continues_from_manual_resize() {
    let system = System::new("pools");
    let job_log = JobLog::default();
    let pool = spawn_pool(&system, &job_log, 2).await.expect("pool starts");
    pool.resize(5).await.expect("resize succeeds");
    tokio::time::sleep(Duration::from_millis(3_500)).await;
    assert_eq!(pool.size(), 4, "should shrink after three samples");

    pool.resize(20).await.expect("resize succeeds");
    tokio::time::sleep(seconds(1)).await;
    assert_eq!(pool.size(), 8, "the next sample should enforce the maximum");
}

#[tokio::test(start_paused = true)]
async fn initial_size_outside_bounds_fails_the_spawn() {
    let system = System::new("pools");
    let job_log = JobLog::default();
    let error = spawn_pool(&system, &job_log, 9)
        .await
        .expect_err("9 exceeds the maximum");

    let PoolError::Config(error) = error else {
        panic!("{error:?}");
    };

    assert_eq!(error.key(), "workers");
    assert!(system.inspect().find("/user/pool").is_none());
}
