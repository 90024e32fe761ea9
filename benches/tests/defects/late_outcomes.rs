//! A call that is admitted while the breaker is closed and completes while it is half-open must not
//! count as a trial call (F3).

use std::time::Duration;

use failsafe::{backoff, failure_policy};
use futures::FutureExt as _;
use greenroom_resilience::breaker::{BreakerState, HalfOpen};
use greenroom_resilience::pipeline::{CallError, RejectReason};
use greenroom_resilience::{CircuitBreakerConfig, Pipeline};
use recloser::{AsyncRecloser, Recloser};
use tokio::sync::oneshot;
use tokio::time::advance;
use tower::{Layer as _, Service as _, service_fn};
use tower_resilience::circuitbreaker::{CircuitBreakerLayer, CircuitState};

use crate::support::{ServiceDown, call_when_ready, echo, is_pending, wait_for_clock_tick};

type CallResult = Result<u32, ServiceDown>;

async fn await_result(receiver: oneshot::Receiver<CallResult>) -> CallResult {
    receiver.await.expect("the test sends a result")
}

#[tokio::test]
async fn tower_resilience_closes_on_late_success_when_half_open() {
    let (layer, state) = CircuitBreakerLayer::builder()
        .sliding_window_size(1)
        .minimum_number_of_calls(1)
        // This library uses the real clock, so a zero open duration avoids sleeping.
        .wait_duration_in_open(Duration::ZERO)
        .permitted_calls_in_half_open(1)
        .build_with_handle()
        .expect("the config is valid");
    let (finish_late, late) = oneshot::channel();
    let mut slow = layer.layer(service_fn(await_result));
    let mut late = slow.call(late);
    assert!(is_pending(&mut late));

    let mut breaker = layer.layer(service_fn(echo));
    call_when_ready(&mut breaker, Err(ServiceDown))
        .await
        .expect_err("the call fails");
    assert_eq!(state.state(), CircuitState::Open);
    let (_finish_trial, trial) = oneshot::channel();
    let mut trial_service = layer.layer(service_fn(await_result));
    let mut trial = trial_service.call(trial);
    assert!(is_pending(&mut trial));
    assert_eq!(state.state(), CircuitState::HalfOpen);

    finish_late.send(Ok(1)).expect("the late call is pending");
    late.await.expect("the late call succeeds");
    assert_eq!(state.state(), CircuitState::Closed, "should close early");
}

#[test]
fn failsafe_closes_on_late_success_when_half_open() {
    use failsafe::futures::CircuitBreaker as _;

    failsafe::clock::freeze(|clock| {
        let backoff = backoff::constant(Duration::from_secs(5));
        let policy = failure_policy::consecutive_failures(1, backoff);
        let breaker = failsafe::Config::new().failure_policy(policy).build();
        let state = || format!("{breaker:?}");
        let (finish_late, late) = oneshot::channel();
        let mut late = Box::pin(breaker.call(await_result(late)));
        assert!(is_pending(&mut late));

        let failed = breaker.call(echo(Err(ServiceDown))).now_or_never();
        failed
            .expect("the call is ready")
            .expect_err("the call fails");
        assert!(!breaker.is_call_permitted(), "the breaker should be open");
        clock.advance(Duration::from_secs(6));
        let (_finish_trial, trial) = oneshot::channel();
        let mut trial = Box::pin(breaker.call(await_result(trial)));
        assert!(is_pending(&mut trial));
        assert_eq!(state(), state_of_failsafe("half_open"));

        finish_late.send(Ok(1)).expect("the late call is pending");
        late.now_or_never()
            .expect("the call is ready")
            .expect("the late call succeeds");
        assert_eq!(state(), state_of_failsafe("closed"));
    });
}

/// Returns the `Debug` output of a failsafe breaker in `state`, the only way to read its state.
fn state_of_failsafe(state: &str) -> String {
    format!("StateMachine {{ state: {state:?} }}")
}

#[test]
fn recloser_opens_on_late_failure_when_half_open() {
    let recloser = Recloser::custom()
        .error_rate(0.5)
        .closed_len(1)
        .half_open_len(1)
        // Stay open for no time at first, then for an hour after a failure while half-open.
        .open_wait(Duration::ZERO)
        .open_wait_strategy(|_, _| Duration::from_secs(3_600))
        .build();
    let breaker = AsyncRecloser::from(recloser);
    let (finish_late, late) = oneshot::channel();
    let mut late = Box::pin(breaker.call(await_result(late)));
    assert!(is_pending(&mut late));
    let call = |result: CallResult| {
        let polled = breaker.call(echo(result)).now_or_never();
        polled.expect("the call is ready")
    };
    // recloser evaluates the failure rate on the first call after its ring buffer is full.
    for _ in 0..2 {
        assert!(matches!(
            call(Err(ServiceDown)),
            Err(recloser::Error::Inner(ServiceDown))
        ));
    }
    wait_for_clock_tick();
    assert!(matches!(call(Ok(1)), Ok(1)), "should admit a trial call");

    finish_late
        .send(Err(ServiceDown))
        .expect("the late call is pending");
    assert!(late.now_or_never().expect("the call is ready").is_err());
    assert!(matches!(call(Ok(1)), Err(recloser::Error::Rejected)));
}

#[tokio::test(start_paused = true)]
async fn greenroom_ignores_late_outcomes_when_half_open() {
    for late_result in [Ok(1), Err(ServiceDown)] {
        let breaker = CircuitBreakerConfig::consecutive_failures(1)
            .open_duration(Duration::from_secs(5))
            .half_open(HalfOpen::Calls(1));
        let pipeline = Pipeline::builder("late").circuit_breaker(breaker);
        let pipeline = pipeline.build().expect("the config is valid");
        let (finish_late, late) = oneshot::channel();
        let mut late = Some(late);
        let mut late =
            Box::pin(pipeline.call(|| await_result(late.take().expect("there is no retry"))));
        assert!(is_pending(&mut late));

        pipeline
            .call(|| echo(Err(ServiceDown)))
            .await
            .expect_err("the call fails");
        advance(Duration::from_secs(6)).await;
        let mut trial = Box::pin(pipeline.call(std::future::pending::<CallResult>));
        assert!(is_pending(&mut trial));

        finish_late
            .send(late_result)
            .expect("the late call is pending");
        assert_eq!(late.await.is_ok(), late_result.is_ok());
        let Err(CallError::Rejected(rejected, _)) = pipeline.call(|| echo(Ok(1))).await else {
            panic!("expected a rejection while the trial call is in flight");
        };
        let half_open = RejectReason::Breaker(BreakerState::HalfOpen);
        assert_eq!(rejected.reason, half_open, "should still be half-open");
    }
}
