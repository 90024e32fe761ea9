//! The breaker's gate under loom: it shows the state that the machine is in, and no call that was
//! let in by an earlier one decides anything.
//!
//! The machine is explored by itself in `tests/`; this is about what is shared without its lock.

use std::time::Duration;

use loom::sync::Arc;
use loom::thread;

use super::{
    BreakerState, CallPermit, CircuitBreaker, CircuitBreakerConfig, HalfOpen, ManualControl, Window,
};
use crate::classification::Classification;

/// Long enough that no clock gets there in a model.
const HOUR: Duration = Duration::from_secs(3_600);

/// Opens after so many failures in a row, and reads no clock for successes.
fn breaker(failures: u32, open_duration: Duration) -> Arc<CircuitBreaker> {
    let config = CircuitBreakerConfig::consecutive_failures(failures)
        .window(Window::calls(8))
        .half_open(HalfOpen::Calls(1))
        .half_open_timeout(HOUR)
        .open_duration(open_duration);
    Arc::new(CircuitBreaker::new(config, 1).expect("sound settings"))
}

fn fail(breaker: &CircuitBreaker, permit: CallPermit) {
    breaker.record(permit, Classification::Unknown, None);
}

/// Whether it lets a call in now; the call says nothing.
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
            thread::spawn(move || fail(&breaker, call.expect("it is closed")))
        });
        for thread in threads {
            thread.join().expect("no panic");
        }
        assert_eq!(breaker.state(), BreakerState::Open);
        assert!(!admits_call(&breaker), "the gate shows it");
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
                "it does not close by itself"
            );
        });
        let call = breaker.try_acquire().expect("it is closed");
        fail(&breaker, call);
        assert!(!admits_call(&breaker), "this thread has opened it");
        observer.join().expect("no panic");
    });
}

#[test]
fn call_counts_only_in_generation_that_admitted_it() {
    loom::model(|| {
        let breaker = breaker(2, HOUR);
        let other = Arc::clone(&breaker);
        let stale_permit = breaker.try_acquire().expect("it is closed");
        let failing_thread = thread::spawn(move || {
            fail(&other, stale_permit);
            fail(
                &other,
                other.try_acquire().expect("it is closed, or disabled"),
            );
        });
        breaker.set_control(ManualControl::Disable);
        breaker.set_control(ManualControl::Automatic);
        failing_thread.join().expect("no panic");
        // Of those two only one can be of this state.
        assert!(admits_call(&breaker));
        let call = breaker.try_acquire().expect("it is closed");
        fail(&breaker, call);
        let call = breaker.try_acquire();
        let is_open = breaker.state() == BreakerState::Open;
        assert_eq!(call.is_err(), is_open, "the gate shows the state");
        if let Ok(call) = call {
            fail(&breaker, call);
        }
        assert_eq!(
            breaker.state(),
            BreakerState::Open,
            "these two are of this state"
        );
    });
}

#[test]
fn success_after_concurrent_failure_is_counted() {
    loom::model(|| {
        let config = CircuitBreakerConfig::failure_rate(1.0)
            .window(Window::calls(2))
            .min_calls(2);
        let breaker = CircuitBreaker::new(config.open_duration(HOUR), 1).expect("sound settings");
        let breaker = Arc::new(breaker);
        let succeed = || {
            let call = breaker.try_acquire().expect("it is closed");
            breaker.record(call, Classification::Success, None);
        };
        succeed();
        succeed();
        // From here on a success changes nothing, until a call fails.
        let other = Arc::clone(&breaker);
        let failing_thread = thread::spawn(move || {
            fail(&other, other.try_acquire().expect("it is closed"));
        });
        succeed();
        failing_thread.join().expect("no panic");
        succeed();
        fail(&breaker, breaker.try_acquire().expect("it is closed"));
        let state = breaker.state();
        assert_eq!(state, BreakerState::Closed, "no two failures in a row");
    });
}

#[test]
fn fast_path_successes_count_like_locked_ones() {
    loom::model(|| {
        let config = CircuitBreakerConfig::failure_rate(0.5)
            .window(Window::time(HOUR))
            .min_calls(4);
        let breaker = CircuitBreaker::new(config.open_duration(HOUR), 1).expect("sound settings");
        let breaker = Arc::new(breaker);
        let call = |breaker: &CircuitBreaker, classification| {
            let call = breaker.try_acquire().expect("it is closed");
            breaker.record(call, classification, None);
        };
        // From here on successes are counted beside the lock.
        call(&breaker, Classification::Success);
        let other = Arc::clone(&breaker);
        let succeeding_thread = thread::spawn(move || call(&other, Classification::Success));
        call(&breaker, Classification::Unknown);
        call(&breaker, Classification::Unknown);
        succeeding_thread.join().expect("no panic");
        // With one call less it would not have enough, and with one more not half of them failed.
        let state = breaker.state();
        assert_eq!(state, BreakerState::Open, "two of four failed");
    });
}

#[test]
fn fast_path_success_is_not_counted_in_later_generation() {
    loom::model(|| {
        let config = CircuitBreakerConfig::failure_rate(0.5)
            .window(Window::time(HOUR))
            .min_calls(2);
        let breaker = CircuitBreaker::new(config.open_duration(HOUR), 1).expect("sound settings");
        let breaker = Arc::new(breaker);
        let succeed = |breaker: &CircuitBreaker, call| {
            breaker.record(call, Classification::Success, None);
        };
        succeed(&breaker, breaker.try_acquire().expect("it is closed"));
        let stale_permit = breaker.try_acquire().expect("it is closed");
        let other = Arc::clone(&breaker);
        let succeeding_thread = thread::spawn(move || succeed(&other, stale_permit));
        breaker.set_control(ManualControl::Automatic);
        succeeding_thread.join().expect("no panic");
        fail(&breaker, breaker.try_acquire().expect("it is closed"));
        assert_eq!(breaker.state(), BreakerState::Closed, "this is the first");
        fail(&breaker, breaker.try_acquire().expect("it is closed"));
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
        opening_thread.join().expect("no panic");
        let is_closed = breaker.state() == BreakerState::Closed;
        assert_eq!(
            admits_call(&breaker),
            is_closed,
            "the last one told is done"
        );
        if is_closed {
            let call = breaker.try_acquire().expect("it is closed");
            fail(&breaker, call);
            assert!(!admits_call(&breaker), "the call was of the last state");
        }
    });
}

#[test]
fn half_open_admits_one_of_two_racing_callers() {
    loom::model(|| {
        let breaker = breaker(1, Duration::from_nanos(1));
        let call = breaker.try_acquire().expect("it is closed");
        fail(&breaker, call);
        let threads = [(); 2].map(|()| {
            let breaker = Arc::clone(&breaker);
            thread::spawn(move || breaker.try_acquire().ok())
        });
        let permits = threads.map(|thread| thread.join().expect("no panic"));
        let mut permits = permits.into_iter().flatten();
        let trial = permits.next().expect("its time is up");
        assert!(permits.next().is_none(), "one at a time");
        breaker.record(trial, Classification::Success, None);
        assert!(
            admits_call(&breaker) && admits_call(&breaker),
            "it is closed"
        );
    });
}

#[test]
fn listener_sees_final_transition_last() {
    loom::model(|| {
        let config = CircuitBreakerConfig::consecutive_failures(1).window(Window::calls(8));
        let last = std::sync::Arc::new(std::sync::Mutex::new(BreakerState::Closed));
        let listener_state = std::sync::Arc::clone(&last);
        let breaker = CircuitBreaker::new(config, 1).expect("sound settings");
        let breaker = breaker.on_transition(move |transition| {
            *listener_state.lock().expect("no panic") = transition.to;
        });
        let breaker = Arc::new(breaker);
        let controls = [ManualControl::ForceOpen, ManualControl::Disable];
        let threads = controls.map(|control| {
            let breaker = Arc::clone(&breaker);
            thread::spawn(move || breaker.set_control(control))
        });
        for thread in threads {
            thread.join().expect("no panic");
        }
        assert_eq!(*last.lock().expect("no panic"), breaker.state());
    });
}
