//! How many trial calls a half-open breaker admits, and whether state transitions allocate (F8).

use std::time::Duration;

use allocation_counter::measure;
use failsafe::{CircuitBreaker as _, backoff, failure_policy};
use futures::FutureExt as _;
use greenroom_resilience::breaker::{CircuitBreaker, HalfOpen};
use greenroom_resilience::{CircuitBreakerConfig, Classification};
use recloser::{AsyncRecloser, Recloser};
use tokio::time::advance;

use crate::support::{ServiceDown, echo, is_pending, wait_for_clock_tick};

const CALLERS: usize = 1_000;

fn recloser() -> Recloser {
    Recloser::custom()
        .error_rate(0.5)
        .closed_len(1)
        .half_open_len(1)
        .open_wait(Duration::ZERO)
        .build()
}

#[test]
fn recloser_admits_unlimited_calls_when_half_open() {
    let breaker = AsyncRecloser::from(recloser());
    for _ in 0..2 {
        let failed = breaker.call(echo(Err(ServiceDown))).now_or_never();
        failed
            .expect("the call is ready")
            .expect_err("the call fails");
    }
    wait_for_clock_tick();
    let pending_call = || breaker.call(std::future::pending::<Result<u32, ServiceDown>>());
    let mut trials: Vec<_> = (0..CALLERS).map(|_| Box::pin(pending_call())).collect();
    let admitted = trials.iter_mut().map(is_pending).filter(|&pending| pending);
    assert_eq!(admitted.count(), CALLERS);
}

#[test]
fn failsafe_admits_unlimited_calls_when_half_open() {
    failsafe::clock::freeze(|clock| {
        let backoff = backoff::constant(Duration::from_secs(5));
        let policy = failure_policy::consecutive_failures(1, backoff);
        let breaker = failsafe::Config::new().failure_policy(policy).build();
        assert!(breaker.call(|| Err::<u32, _>(ServiceDown)).is_err());
        clock.advance(Duration::from_secs(6));
        let admitted = (0..CALLERS).filter(|_| breaker.is_call_permitted()).count();
        assert_eq!(admitted, CALLERS);
    });
}

#[tokio::test(start_paused = true)]
async fn greenroom_admits_only_the_trial_calls_when_half_open() {
    let breaker = greenroom(1);
    fail(&breaker);
    advance(Duration::from_secs(6)).await;
    let permits: Vec<_> = (0..CALLERS).map(|_| breaker.try_acquire()).collect();
    assert_eq!(permits.iter().filter(|permit| permit.is_ok()).count(), 1);
    for permit in permits.into_iter().flatten() {
        breaker.cancel(permit);
    }
}

#[test]
fn recloser_allocates_on_every_state_transition() {
    let breaker = recloser();
    let rounds = 100;
    let allocated = measure(|| {
        for _ in 0..rounds {
            // Two failures open the breaker, and two successful trial calls close it again.
            for _ in 0..2 {
                assert!(breaker.call(|| Err::<u32, _>(ServiceDown)).is_err());
            }
            wait_for_clock_tick();
            for _ in 0..2 {
                assert!(breaker.call(|| Ok::<_, ServiceDown>(1)).is_ok());
            }
        }
    });
    // Each cycle allocates three states and two ring buffers.
    assert!(allocated.count_total >= 5 * rounds, "{allocated:?}");
}

#[tokio::test(start_paused = true)]
async fn greenroom_does_not_allocate_on_state_transitions() {
    let breaker = greenroom(1);
    for _ in 0..100 {
        let opens = measure(|| fail(&breaker));
        advance(Duration::from_secs(6)).await;
        let closes = measure(|| {
            let trial = breaker.try_acquire().expect("the trial call is admitted");
            breaker.record(trial, Classification::Success, None);
        });
        assert_eq!((opens.count_total, closes.count_total), (0, 0));
    }
}

fn greenroom(trials: u32) -> CircuitBreaker {
    let config = CircuitBreakerConfig::consecutive_failures(1)
        .open_duration(Duration::from_secs(5))
        .half_open(HalfOpen::Calls(trials));
    CircuitBreaker::new(config, 1).expect("the config is valid")
}

fn fail(breaker: &CircuitBreaker) {
    let permit = breaker.try_acquire().expect("the breaker is closed");
    breaker.record(permit, Classification::Unknown, None);
}
