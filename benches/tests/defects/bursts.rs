//! Whether a circuit breaker opens during a burst of failures (F8).

use std::time::Duration;

use failsafe::{CircuitBreaker as _, backoff, failure_policy};
use greenroom_resilience::breaker::{BreakerState, CircuitBreaker, Window};
use greenroom_resilience::{CircuitBreakerConfig, Classification};
use tokio::time::advance;

use crate::support::ServiceDown;

const WINDOW: Duration = Duration::from_secs(10);
const CALL_INTERVAL: Duration = Duration::from_millis(100);
/// Successful calls that fill the window before the burst.
const HEALTHY_CALLS: usize = 101;
/// Failures within one millisecond. They make up more than 90% of the calls in the window.
const BURST_SIZE: usize = 1_000;

#[test]
fn failsafe_stays_closed_during_a_failure_burst() {
    failsafe::clock::freeze(|clock| {
        let backoff = backoff::constant(Duration::from_secs(5));
        let policy = failure_policy::success_rate_over_time_window(0.5, 10, WINDOW, backoff);
        let breaker = failsafe::Config::new().failure_policy(policy).build();
        for _ in 0..HEALTHY_CALLS {
            clock.advance(CALL_INTERVAL);
            breaker
                .call(|| Ok::<_, ServiceDown>(1))
                .expect("the breaker is closed");
        }
        clock.advance(CALL_INTERVAL);
        for _ in 0..BURST_SIZE {
            assert!(breaker.call(|| Err::<u32, _>(ServiceDown)).is_err());
        }
        assert!(breaker.is_call_permitted(), "should still be closed");
    });
}

#[tokio::test(start_paused = true)]
async fn greenroom_opens_during_a_failure_burst() {
    let config = CircuitBreakerConfig::failure_rate(0.5)
        .window(Window::time(WINDOW))
        .min_calls(10);
    let breaker = CircuitBreaker::new(config, 1).expect("the config is valid");
    for _ in 0..HEALTHY_CALLS {
        advance(CALL_INTERVAL).await;
        let permit = breaker.try_acquire().expect("the breaker is closed");
        breaker.record(permit, Classification::Success, None);
    }
    advance(CALL_INTERVAL).await;
    let failed = (0..BURST_SIZE).take_while(|_| {
        let permit = breaker.try_acquire();
        permit
            .map(|permit| breaker.record(permit, Classification::Unknown, None))
            .is_ok()
    });
    assert!(
        failed.count() <= HEALTHY_CALLS,
        "should open once failures equal the successes in the window"
    );
    assert_eq!(breaker.state(), BreakerState::Open);
}
