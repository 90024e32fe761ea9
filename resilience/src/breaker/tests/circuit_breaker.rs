//! Tests of the thread-safe `CircuitBreaker`.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::advance;

use super::*;
use crate::breaker::{BreakerState, CircuitBreaker, ManualControl, Window};

fn breaker(config: CircuitBreakerConfig) -> CircuitBreaker {
    CircuitBreaker::with_seed(config, 1).expect("the config is valid")
}

fn record_calls(breaker: &CircuitBreaker, classification: Classification, times: usize) {
    for _ in 0..times {
        let permit = breaker.try_acquire().expect("the breaker permits the call");
        breaker.record(permit, classification, None);
    }
}

#[tokio::test(start_paused = true)]
async fn opens_half_opens_and_closes_over_time() {
    let breaker = breaker(two_failure_config());
    record_calls(&breaker, Classification::Unknown, 2);
    advance(ms(400)).await;

    let rejection = breaker.try_acquire().expect_err("the breaker is open");
    assert_eq!(rejection.retry_after, Some(ms(600)));

    advance(ms(600)).await;
    record_calls(&breaker, Classification::Success, 2);
    assert_eq!(breaker.state(), BreakerState::Closed);
}

#[tokio::test(start_paused = true)]
async fn forced_open_rejection_has_no_retry_after() {
    let breaker = breaker(two_failure_config());
    record_calls(&breaker, Classification::Unknown, 2);
    breaker.set_control(ManualControl::ForceOpen);

    let rejection = breaker
        .try_acquire()
        .expect_err("the breaker is forced open");
    assert_eq!(rejection.state, BreakerState::ForcedOpen);
    assert_eq!(rejection.retry_after, None);
}

#[tokio::test(start_paused = true)]
async fn slow_calls_are_measured() {
    let config = CircuitBreakerConfig::failure_rate(1.0)
        .slow_calls(ms(100), 1.0)
        .min_calls(2);
    let breaker = breaker(config);
    for elapsed in [101, 102] {
        let permit = breaker.try_acquire().expect("the breaker is closed");
        advance(ms(elapsed)).await;
        breaker.record(permit, Classification::Success, None);
    }

    assert_eq!(breaker.state(), BreakerState::Open);
}

#[tokio::test(start_paused = true)]
async fn fast_path_successes_expire_with_their_bucket() {
    let config = CircuitBreakerConfig::failure_rate(0.5).window(Window::time(ms(1_000)));
    let breaker = breaker(config.min_calls(5));
    record_calls(&breaker, Classification::Success, 10);
    advance(ms(150)).await;
    record_calls(&breaker, Classification::Success, 10);
    advance(ms(800)).await;
    record_calls(&breaker, Classification::Unknown, 9);
    assert_eq!(breaker.state(), BreakerState::Closed, "9 of 29 failed");

    advance(ms(50)).await;
    record_calls(&breaker, Classification::Success, 1);
    assert_eq!(breaker.state(), BreakerState::Closed, "9 of 20 failed");

    record_calls(&breaker, Classification::Unknown, 2);
    assert_eq!(breaker.state(), BreakerState::Open, "11 of 22 failed");
}

#[tokio::test(start_paused = true)]
async fn success_that_reaches_min_calls_trips_breaker() {
    let config = CircuitBreakerConfig::failure_rate(0.5).window(Window::time(ms(1_000)));
    let breaker = breaker(config.min_calls(4));
    record_calls(&breaker, Classification::Success, 1);
    record_calls(&breaker, Classification::Unknown, 2);
    record_calls(&breaker, Classification::Success, 1);
    assert_eq!(breaker.state(), BreakerState::Open);
}

#[tokio::test(start_paused = true)]
async fn slow_successes_trip_time_window() {
    let config = CircuitBreakerConfig::failure_rate(1.0).window(Window::time(ms(60_000)));
    let breaker = breaker(config.slow_calls(ms(100), 0.5).min_calls(2));
    record_calls(&breaker, Classification::Success, 3);

    for slow in 1..=3 {
        assert_eq!(
            breaker.state(),
            BreakerState::Closed,
            "the breaker must be closed before slow call {slow} (call {} overall)",
            3 + slow
        );

        let permit = breaker.try_acquire().expect("the breaker is closed");
        advance(ms(101)).await;
        breaker.record(permit, Classification::Success, None);
    }

    assert_eq!(breaker.state(), BreakerState::Open, "3 of 6 were slow");
}

#[tokio::test(start_paused = true)]
async fn successes_evict_failures_from_full_count_window() {
    let config = CircuitBreakerConfig::failure_rate(0.5)
        .window(Window::calls(4))
        .min_calls(4);
    let breaker = breaker(config);
    record_calls(&breaker, Classification::Success, 10);

    for successes in [3, 4, 5, 50] {
        record_calls(&breaker, Classification::Unknown, 1);
        record_calls(&breaker, Classification::Success, successes);
    }

    assert_eq!(
        breaker.state(),
        BreakerState::Closed,
        "the window never held two failures"
    );

    record_calls(&breaker, Classification::Unknown, 2);
    assert_eq!(breaker.state(), BreakerState::Open);
}

#[tokio::test(start_paused = true)]
async fn calls_admitted_before_manual_control_are_ignored() {
    let breaker = breaker(two_failure_config());
    let before = [breaker.try_acquire(), breaker.try_acquire()];
    breaker.set_control(ManualControl::Automatic);

    for permit in before {
        breaker.record(
            permit.expect("the breaker is closed"),
            Classification::Unknown,
            None,
        );
    }

    assert_eq!(breaker.state(), BreakerState::Closed);
    breaker.set_control(ManualControl::ForceOpen);
    assert!(breaker.try_acquire().is_err());

    breaker.set_control(ManualControl::Disable);
    record_calls(&breaker, Classification::Unknown, 100);
}

#[tokio::test(start_paused = true)]
async fn burst_is_rejected_without_consuming_half_open_permits() {
    let config = CircuitBreakerConfig::consecutive_failures(1)
        .open_duration(ms(1_000))
        .half_open(HalfOpen::Calls(3));
    let breaker = Arc::new(breaker(config));
    let burst = || async {
        let mut callers = JoinSet::new();
        for _ in 0..100_000 {
            let breaker = Arc::clone(&breaker);
            callers.spawn(async move {
                let admitted = breaker.try_acquire();
                // Yield so that all callers hold their permits concurrently.
                tokio::task::yield_now().await;
                admitted
            });
        }

        callers.join_all().await
    };

    record_calls(&breaker, Classification::Unknown, 1);
    let rejected = |rejection: CallNotPermitted| (rejection.state, rejection.retry_after);
    let open = (BreakerState::Open, Some(ms(1_000)));
    let (admitted, refused): (Vec<_>, Vec<_>) = burst().await.into_iter().partition(Result::is_ok);
    assert_eq!((admitted.len(), refused.len()), (0, 100_000));
    assert!(
        refused
            .into_iter()
            .all(|caller| caller.map_err(rejected).err() == Some(open))
    );
    assert_eq!(Arc::strong_count(&breaker), 1);

    advance(ms(1_000)).await;
    let (trials, refused): (Vec<_>, Vec<_>) = burst().await.into_iter().partition(Result::is_ok);
    assert_eq!((trials.len(), refused.len()), (3, 99_997));

    for trial in trials.into_iter().flatten() {
        breaker.record(trial, Classification::Success, None);
    }

    assert_eq!(breaker.state(), BreakerState::Closed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_calls_are_all_counted_and_respect_half_open_limit() {
    let config = CircuitBreakerConfig::failure_rate(1.0)
        .window(Window::calls(80_000))
        .min_calls(80_000)
        .half_open(HalfOpen::Calls(3))
        .open_duration(Duration::from_nanos(1));

    let breaker = Arc::new(breaker(config));
    let on_eight_tasks = |work: fn(&CircuitBreaker) -> usize| {
        let tasks = (0..8).map(|_| {
            let breaker = Arc::clone(&breaker);
            tokio::spawn(async move { work(&breaker) })
        });

        let tasks: Vec<_> = tasks.collect();
        async move {
            let mut sum = 0;
            for task in tasks {
                sum += task.await.expect("the worker does not panic");
            }
            sum
        }
    };

    on_eight_tasks(|breaker| {
        record_calls(breaker, Classification::Unknown, 9_999);
        0
    })
    .await;
    assert_eq!(breaker.state(), BreakerState::Closed);

    record_calls(&breaker, Classification::Unknown, 8);
    assert_eq!(breaker.state(), BreakerState::Open);

    let admitted = on_eight_tasks(|breaker| {
        let admitted: Vec<_> = (0..1_000)
            .filter_map(|_| breaker.try_acquire().ok())
            .collect();
        admitted.len()
    });
    assert_eq!(admitted.await, 3);
}

#[test]
fn listener_is_notified_again_after_panic() {
    let transitions = Arc::new(Mutex::new(Vec::new()));
    let listener = Arc::clone(&transitions);
    let breaker = breaker(two_failure_config()).on_transition(move |transition| {
        listener.lock().push(transition.to);
        assert_ne!(transition.to, BreakerState::ForcedOpen, "intentional panic");
    });
    breaker.set_control(ManualControl::ForceOpen);
    breaker.set_control(ManualControl::Disable);
    assert_eq!(
        *transitions.lock(),
        [BreakerState::ForcedOpen, BreakerState::Disabled]
    );
}

#[tokio::test(start_paused = true)]
async fn breaker_tripped_by_success_stays_open_for_full_duration() {
    let config = CircuitBreakerConfig::failure_rate(0.5)
        .window(Window::calls(10))
        .min_calls(4);
    let breaker = breaker(config.open_duration(ms(5_000)));
    for classification in [
        Classification::Unknown,
        Classification::Unknown,
        Classification::Success,
        Classification::Success,
    ] {
        advance(ms(6_000)).await;
        record_calls(&breaker, classification, 1);
    }

    assert_eq!(
        breaker.state(),
        BreakerState::Open,
        "the fourth call reaches `min_calls` and must open the breaker"
    );

    let open_remaining = breaker
        .status()
        .open_remaining
        .expect("the breaker is open");
    assert!(
        open_remaining >= ms(2_500),
        "expected at least half of the 5 s open duration to remain, got {open_remaining:?}"
    );
}
