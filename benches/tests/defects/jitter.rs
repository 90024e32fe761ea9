//! Whether calls that fail together also retry together despite jitter (F6).

use std::time::Duration;

use futures::future::join_all;
use greenroom_resilience::{Pipeline, RetryConfig};
use tokio::time::Instant;
use tower::retry::backoff::{Backoff as _, ExponentialBackoffMaker, MakeBackoff as _};
use tower::util::rng::HasherRng;

use crate::support::{ServiceDown, echo};

/// Below one second, because for whole seconds tower rounds the jitter to seconds, here to zero.
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(10);
const CALLS: usize = 20;

/// Returns the number of distinct values in `delays`.
fn count_distinct(mut delays: Vec<Duration>) -> usize {
    delays.sort_unstable();
    delays.dedup();
    delays.len()
}

#[tokio::test(start_paused = true)]
async fn tower_gives_every_call_of_a_service_the_same_jitter() {
    let rng = HasherRng::new();
    let maker = ExponentialBackoffMaker::new(INITIAL_BACKOFF, MAX_BACKOFF, 1.0, rng);
    let mut maker = maker.expect("the config is valid");
    let mut backoffs: Vec<_> = (0..CALLS).map(|_| maker.make_backoff()).collect();
    let now = Instant::now();
    for retry in 0..4 {
        let delay_of = |backoff: &mut _| next_delay(backoff, now);
        let delays: Vec<_> = backoffs.iter_mut().map(delay_of).collect();
        assert!(
            delays[0] > INITIAL_BACKOFF * 2_u32.pow(retry),
            "the delay should include jitter"
        );
        assert_eq!(count_distinct(delays), 1, "retry {retry}");
    }
}

fn next_delay(backoff: &mut tower::retry::backoff::ExponentialBackoff, now: Instant) -> Duration {
    backoff.next_backoff().deadline() - now
}

#[tokio::test(start_paused = true)]
async fn greenroom_samples_jitter_independently_for_each_call() {
    let retry = RetryConfig::exponential(INITIAL_BACKOFF..=MAX_BACKOFF)
        .max_attempts(2)
        .no_budget();
    let pipeline = Pipeline::builder("jitter").retry(retry).idempotent();
    let pipeline = pipeline.build().expect("the config is valid");
    let started = Instant::now();
    let delays = join_all((0..CALLS).map(|_| async {
        let failed = pipeline.call(|| echo(Err(ServiceDown))).await;
        failed.expect_err("the service is down");
        started.elapsed()
    }));
    // Timers have millisecond resolution, so some delays may coincide.
    assert!(count_distinct(delays.await) > CALLS / 2);
}
