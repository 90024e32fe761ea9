//! A call that was admitted while the breaker was closed and ends while it tries whether the
//! service works again says nothing about that (F3).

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
    receiver.await.expect("it is answered")
}

#[tokio::test]
async fn tower_resilience_closes_on_late_success_when_half_open() {
    let (layer, state) = CircuitBreakerLayer::builder()
        .sliding_window_size(1)
        .minimum_number_of_calls(1)
        // The standard library's clock: without an open time nothing has to wait for it.
        .wait_duration_in_open(Duration::ZERO)
        .permitted_calls_in_half_open(1)
        .build_with_handle()
        .expect("sound settings");
    let (finish_late, late) = oneshot::channel();
    let mut slow = layer.layer(service_fn(await_result));
    let mut late = slow.call(late);
    assert!(is_pending(&mut late));

    let mut breaker = layer.layer(service_fn(echo));
    call_when_ready(&mut breaker, Err(ServiceDown))
        .await
        .expect_err("it failed");
    assert_eq!(state.state(), CircuitState::Open);
    let (_finish_trial, trial) = oneshot::channel();
    let mut trial_service = layer.layer(service_fn(await_result));
    let mut trial = trial_service.call(trial);
    assert!(is_pending(&mut trial));
    assert_eq!(state.state(), CircuitState::HalfOpen);

    finish_late.send(Ok(1)).expect("it waits");
    late.await.expect("it was admitted");
    assert_eq!(state.state(), CircuitState::Closed, "and the trial runs");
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
        failed.expect("it is ready").expect_err("it failed");
        assert!(!breaker.is_call_permitted(), "it is open");
        clock.advance(Duration::from_secs(6));
        let (_finish_trial, trial) = oneshot::channel();
        let mut trial = Box::pin(breaker.call(await_result(trial)));
        assert!(is_pending(&mut trial));
        assert_eq!(state(), state_of_failsafe("half_open"));

        finish_late.send(Ok(1)).expect("it waits");
        late.now_or_never().expect("it is ready").expect("it ended");
        assert_eq!(state(), state_of_failsafe("closed"));
    });
}

/// Its state can be read in no other way.
fn state_of_failsafe(state: &str) -> String {
    format!("StateMachine {{ state: {state:?} }}")
}

#[test]
fn recloser_opens_on_late_failure_when_half_open() {
    let recloser = Recloser::custom()
        .error_rate(0.5)
        .closed_len(1)
        .half_open_len(1)
        // None at first, and an hour once it opens while it tries.
        .open_wait(Duration::ZERO)
        .open_wait_strategy(|_, _| Duration::from_secs(3_600))
        .build();
    let breaker = AsyncRecloser::from(recloser);
    let (finish_late, late) = oneshot::channel();
    let mut late = Box::pin(breaker.call(await_result(late)));
    assert!(is_pending(&mut late));
    let call = |result: CallResult| {
        let polled = breaker.call(echo(result)).now_or_never();
        polled.expect("it is ready")
    };
    // Its ring decides with the first call after those that fill it.
    for _ in 0..2 {
        assert!(matches!(
            call(Err(ServiceDown)),
            Err(recloser::Error::Inner(ServiceDown))
        ));
    }
    wait_for_clock_tick();
    assert!(matches!(call(Ok(1)), Ok(1)), "it tries");

    finish_late.send(Err(ServiceDown)).expect("it waits");
    assert!(late.now_or_never().expect("it is ready").is_err());
    assert!(matches!(call(Ok(1)), Err(recloser::Error::Rejected)));
}

#[tokio::test(start_paused = true)]
async fn greenroom_ignores_late_outcomes_when_half_open() {
    for late_result in [Ok(1), Err(ServiceDown)] {
        let breaker = CircuitBreakerConfig::consecutive_failures(1)
            .open_duration(Duration::from_secs(5))
            .half_open(HalfOpen::Calls(1));
        let pipeline = Pipeline::builder("late").circuit_breaker(breaker);
        let pipeline = pipeline.build().expect("sound settings");
        let (finish_late, late) = oneshot::channel();
        let mut late = Some(late);
        let mut late =
            Box::pin(pipeline.call(|| await_result(late.take().expect("it is called once"))));
        assert!(is_pending(&mut late));

        pipeline
            .call(|| echo(Err(ServiceDown)))
            .await
            .expect_err("it failed");
        advance(Duration::from_secs(6)).await;
        let mut trial = Box::pin(pipeline.call(std::future::pending::<CallResult>));
        assert!(is_pending(&mut trial));

        finish_late.send(late_result).expect("it waits");
        assert_eq!(late.await.is_ok(), late_result.is_ok());
        let Err(CallError::Rejected(rejected)) = pipeline.call(|| echo(Ok(1))).await else {
            panic!("the trial still runs");
        };
        let half_open = RejectReason::Breaker(BreakerState::HalfOpen);
        assert_eq!(rejected.reason, half_open, "it waits for the trial");
    }
}
