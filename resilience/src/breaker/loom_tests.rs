//! Loom tests for the breaker's lock-free paths: the state word matches the state machine, and
//! calls from an earlier generation have no effect.
//!
//! The state machine itself is tested in `tests/`.

use std::time::Duration;

use loom::sync::Arc;
use loom::thread;

use super::{
    BreakerState, CallPermit, CircuitBreaker, CircuitBreakerConfig, HalfOpen, ManualControl, Window,
};
use crate::classification::Classification;

/// A duration that never elapses during a loom model.
const HOUR: Duration = Duration::from_secs(3_600);

/// Creates a breaker that opens after `failures` consecutive failures and does not read the clock
/// for successes.
fn breaker(failures: u32, open_duration: Duration) -> Arc<CircuitBreaker> {
    let config = CircuitBreakerConfig::consecutive_failures(failures)
        .window(Window::calls(8))
        .half_open(HalfOpen::Calls(1))
        .half_open_timeout(HOUR)
        .open_duration(open_duration);
    Arc::new(CircuitBreaker::with_seed(config, 1).expect("the config is valid"))
}

fn fail(breaker: &CircuitBreaker, permit: CallPermit) {
    breaker.record(permit, Classification::Unknown, None);
}

/// Returns whether the breaker permits a call. The call is recorded as ignored.
fn admits_call(breaker: &CircuitBreaker) -> bool {
    match breaker.try_acquire() {
        Ok(permit) => {
            breaker.record(permit, Classification::Ignored, None);
            true
        }
        Err(_) => false,
    }
}

#[test]
fn concurrent_failures_open_breaker() {
    loom::model(|| {
        let breaker = breaker(2, HOUR);
        let calls = [breaker.try_acquire(), breaker.try_acquire()];
        let threads = calls.map(|call| {
            let breaker = Arc::clone(&breaker);
            thread::spawn(move || fail(&breaker, call.expect("the breaker is closed")))
        });

        for thread in threads {
            thread.join().expect("the worker does not panic");
        }

        assert_eq!(breaker.state(), BreakerState::Open);
        assert!(!admits_call(&breaker), "an open breaker must reject calls");
    });
}

#[test]
fn thread_that_observed_open_state_is_rejected() {
    loom::model(|| {
        let breaker = breaker(1, HOUR);
        let other = Arc::clone(&breaker);
        let observer = thread::spawn(move || {
            let was_open = !admits_call(&other);
            assert!(
                !was_open || !admits_call(&other),
                "an open breaker must stay open"
            );
        });

        let call = breaker.try_acquire().expect("the breaker is closed");
        fail(&breaker, call);
        assert!(!admits_call(&breaker), "the failure must open the breaker");

        observer.join().expect("the worker does not panic");
    });
}

#[test]
fn call_counts_only_in_generation_that_admitted_it() {
    loom::model(|| {
        let breaker = breaker(2, HOUR);
        let other = Arc::clone(&breaker);
        let stale_permit = breaker.try_acquire().expect("the breaker is closed");
        let failing_thread = thread::spawn(move || {
            fail(&other, stale_permit);
            fail(
                &other,
                other.try_acquire().expect("the breaker is not open"),
            );
        });

        breaker.set_control(ManualControl::Disable);
        breaker.set_control(ManualControl::Automatic);
        failing_thread.join().expect("the worker does not panic");

        // At most one of the two failures belongs to the current generation.
        assert!(admits_call(&breaker));
        let call = breaker.try_acquire().expect("the breaker is closed");
        fail(&breaker, call);

        let call = breaker.try_acquire();
        let is_open = breaker.state() == BreakerState::Open;
        assert_eq!(call.is_err(), is_open, "state word must match the state");

        if let Ok(call) = call {
            fail(&breaker, call);
        }

        assert_eq!(
            breaker.state(),
            BreakerState::Open,
            "two failures in the current generation must open the breaker"
        );
    });
}

#[test]
fn success_after_concurrent_failure_is_counted() {
    loom::model(|| {
        let config = CircuitBreakerConfig::failure_rate(1.0)
            .window(Window::calls(2))
            .min_calls(2);
        let breaker =
            CircuitBreaker::with_seed(config.open_duration(HOUR), 1).expect("the config is valid");
        let breaker = Arc::new(breaker);
        let succeed = || {
            let call = breaker.try_acquire().expect("the breaker is closed");
            breaker.record(call, Classification::Success, None);
        };

        succeed();
        succeed();

        // The window is full of successes, so further successes are no-ops until a call fails.
        let other = Arc::clone(&breaker);
        let failing_thread = thread::spawn(move || {
            fail(&other, other.try_acquire().expect("the breaker is closed"));
        });
        succeed();
        failing_thread.join().expect("the worker does not panic");
        succeed();
        fail(
            &breaker,
            breaker.try_acquire().expect("the breaker is closed"),
        );

        let state = breaker.state();
        assert_eq!(state, BreakerState::Closed, "failures were not consecutive");
    });
}

#[test]
fn fast_path_successes_count_like_locked_ones() {
    loom::model(|| {
        let config = CircuitBreakerConfig::failure_rate(0.5)
            .window(Window::time(HOUR))
            .min_calls(4);
        let breaker =
            CircuitBreaker::with_seed(config.open_duration(HOUR), 1).expect("the config is valid");
        let breaker = Arc::new(breaker);
        let call = |breaker: &CircuitBreaker, classification| {
            let call = breaker.try_acquire().expect("the breaker is closed");
            breaker.record(call, classification, None);
        };

        // The first success enables the lock-free counter.
        call(&breaker, Classification::Success);
        let other = Arc::clone(&breaker);
        let succeeding_thread = thread::spawn(move || call(&other, Classification::Success));
        call(&breaker, Classification::Unknown);
        call(&breaker, Classification::Unknown);
        succeeding_thread.join().expect("the worker does not panic");

        // Losing a success would leave the window below `min_calls`, and counting one twice would
        // lower the failure rate below the threshold.
        let state = breaker.state();
        assert_eq!(state, BreakerState::Open, "two of four calls failed");
    });
}

#[test]
fn fast_path_success_is_not_counted_in_later_generation() {
    loom::model(|| {
        let config = CircuitBreakerConfig::failure_rate(0.5)
            .window(Window::time(HOUR))
            .min_calls(2);

        let breaker =
            CircuitBreaker::with_seed(config.open_duration(HOUR), 1).expect("the config is valid");
        let breaker = Arc::new(breaker);
        let succeed = |breaker: &CircuitBreaker, call| {
            breaker.record(call, Classification::Success, None);
        };
        succeed(
            &breaker,
            breaker.try_acquire().expect("the breaker is closed"),
        );

        let stale_permit = breaker.try_acquire().expect("the breaker is closed");
        let other = Arc::clone(&breaker);
        let succeeding_thread = thread::spawn(move || succeed(&other, stale_permit));
        breaker.set_control(ManualControl::Automatic);
        succeeding_thread.join().expect("the worker does not panic");
        fail(
            &breaker,
            breaker.try_acquire().expect("the breaker is closed"),
        );
        assert_eq!(breaker.state(), BreakerState::Closed, "below `min_calls`");

        fail(
            &breaker,
            breaker.try_acquire().expect("the breaker is closed"),
        );
        assert_eq!(breaker.state(), BreakerState::Open);
    });
}

#[test]
fn state_word_never_regresses() {
    loom::model(|| {
        let breaker = breaker(1, HOUR);
        let other = Arc::clone(&breaker);
        let opening_thread = thread::spawn(move || other.set_control(ManualControl::ForceOpen));
        breaker.set_control(ManualControl::Automatic);
        opening_thread.join().expect("the worker does not panic");

        let is_closed = breaker.state() == BreakerState::Closed;
        assert_eq!(
            admits_call(&breaker),
            is_closed,
            "the state word must match the last manual control"
        );

        if is_closed {
            let call = breaker.try_acquire().expect("the breaker is closed");
            fail(&breaker, call);
            assert!(!admits_call(&breaker), "the failure must open the breaker");
        }
    });
}

#[test]
fn half_open_admits_one_of_two_racing_callers() {
    loom::model(|| {
        let breaker = breaker(1, Duration::from_nanos(1));
        let call = breaker.try_acquire().expect("the breaker is closed");
        fail(&breaker, call);

        let threads = [(); 2].map(|()| {
            let breaker = Arc::clone(&breaker);
            thread::spawn(move || breaker.try_acquire().ok())
        });
        let permits = threads.map(|thread| thread.join().expect("the worker does not panic"));
        let mut permits = permits.into_iter().flatten();
        let trial = permits.next().expect("the open duration has elapsed");
        assert!(permits.next().is_none(), "only one trial call is permitted");

        breaker.record(trial, Classification::Success, None);
        assert!(
            admits_call(&breaker) && admits_call(&breaker),
            "a successful trial must close the breaker"
        );
    });
}

#[test]
fn listener_sees_final_transition_last() {
    loom::model(|| {
        let config = CircuitBreakerConfig::consecutive_failures(1).window(Window::calls(8));
        let last = std::sync::Arc::new(std::sync::Mutex::new(BreakerState::Closed));
        let listener_state = std::sync::Arc::clone(&last);
        let breaker = CircuitBreaker::with_seed(config, 1).expect("the config is valid");

        let breaker = breaker.on_transition(move |transition| {
            *listener_state.lock().expect("the lock is not poisoned") = transition.to;
        });
        let breaker = Arc::new(breaker);
        let controls = [ManualControl::ForceOpen, ManualControl::Disable];
        let threads = controls.map(|control| {
            let breaker = Arc::clone(&breaker);
            thread::spawn(move || breaker.set_control(control))
        });

        for thread in threads {
            thread.join().expect("the worker does not panic");
        }

        assert_eq!(
            *last.lock().expect("the lock is not poisoned"),
            breaker.state()
        );
    });
}
