//! Tests of `call_sync`, which waits in real time. They check only lower bounds on durations.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::thread;

use futures::FutureExt as _;

use super::*;
use crate::bulkhead::AcquireError;
use crate::{BulkheadConfig, HedgeConfig, Jitter, RateLimiterConfig, Registry, RetryConfig};

/// A wait that a test expects to be cut short.
const LONG: Duration = Duration::from_secs(30);

fn retrying(delay: Duration) -> PipelineBuilder {
    let retry = RetryConfig::constant(delay).jitter(Jitter::None);
    Pipeline::builder("shop").retry(retry).idempotent()
}

fn one_at_a_time(max_wait: Duration) -> Pipeline {
    let bulkhead = BulkheadConfig::max_concurrent_calls(1).max_queued(1);
    let builder = Pipeline::builder("shop").bulkhead(bulkhead.max_wait(max_wait));
    builder.build().expect("the policies are valid")
}

fn succeed() -> ServiceResult {
    Ok(7)
}

/// Runs `f` while another call holds the only bulkhead permit of `pipeline`.
fn while_full<R>(pipeline: &Pipeline, f: impl FnOnce() -> R) -> R {
    let mut holder = Box::pin(pipeline.call(pending::<ServiceResult>));
    assert_eq!(holder.as_mut().try_now(), None);
    f()
}

fn assert_retries_after_backoff() {
    let pipeline = retrying(ms(20)).build().expect("the policies are valid");
    // Neither `Send` nor `'static`.
    let mut results = [Err("down"), Err("down"), Ok(Rc::new(7))].into_iter();
    let result = pipeline.call_sync(|| results.next().expect("three attempts are made"));
    assert_eq!(result, Ok(Rc::new(7)));
}

fn assert_bulkhead_wait_expires() {
    let pipeline = one_at_a_time(ms(20));
    let rejected = expect_rejected(while_full(&pipeline, || pipeline.call_sync(succeed)));
    let timed_out = AcquireError::TimedOut { waited: ms(20) };
    assert_eq!(rejected.reason, RejectReason::Bulkhead(timed_out));
}

#[test]
fn waits_block_the_thread_without_a_runtime() {
    let started_at = Instant::now();
    assert_retries_after_backoff();
    assert!(started_at.elapsed() >= ms(40));
    assert_bulkhead_wait_expires();
    assert!(started_at.elapsed() >= ms(60));
}

#[tokio::test(start_paused = true)]
async fn waits_end_inside_a_runtime_with_a_paused_clock() {
    let waits = || {
        assert_retries_after_backoff();
        assert_bulkhead_wait_expires();
    };
    waits();
    tokio::task::spawn_blocking(waits).await.unwrap();
}

#[test]
fn rate_limit_wait_acquires_each_permit_once() {
    let limit = RateLimiterConfig::per_second(20).burst(1).max_wait(LONG);
    let started_at = Instant::now();

    let pipeline = Pipeline::builder("shop")
        .bulkhead(BulkheadConfig::max_concurrent_calls(1))
        .rate_limit(limit);
    let pipeline = pipeline.build().unwrap();
    for _ in 0..3 {
        assert_eq!(pipeline.call_sync(succeed), Ok(7));
    }

    assert!(started_at.elapsed() >= ms(100));
}

#[test]
fn breaker_events_and_registry_need_no_runtime() {
    let registry = Registry::new();
    let breaker = sensitive_breaker().open_duration(LONG);
    let pipeline = registry.insert(retrying(ms(1))).unwrap();
    let builder = retrying(ms(1)).circuit_breaker(breaker);
    registry.update(builder).unwrap();

    let mut events = pipeline.subscribe();
    let rejected = expect_rejected(pipeline.call_sync(|| Err("down")));
    assert_eq!(rejected.reason, RejectReason::Breaker(BreakerState::Open));
    assert_eq!(rejected.attempts, 2);

    let mut events = std::iter::from_fn(|| events.try_recv());
    assert!(events.any(|event| matches!(event.kind, EventKind::BreakerOpened { .. })));
}

#[test]
fn released_permit_wakes_a_waiting_thread() {
    let pipeline = one_at_a_time(LONG);
    let started_at = Instant::now();

    thread::scope(|scope| {
        let waiter = while_full(&pipeline, || {
            let waiter = scope.spawn(|| pipeline.call_sync(succeed));
            while pipeline.snapshot().bulkhead.unwrap().queued == 0 {
                assert!(!waiter.is_finished(), "the call should wait");
                thread::yield_now();
            }

            // Lets the queued thread block, which cannot be observed. It then needs a wakeup.
            thread::park_timeout(ms(100));
            waiter
        });
        assert_eq!(waiter.join().unwrap(), Ok(7));
    });
    assert!(started_at.elapsed() < LONG, "the wait should not expire");
}

#[test]
fn timeout_and_deadline_end_a_wait() {
    let pipeline = one_at_a_time(LONG);
    while_full(&pipeline, || {
        let call = pipeline.call_builder().timeout(ms(20));
        let rejected = expect_rejected(call.call_sync(succeed));
        assert_eq!(rejected.reason, RejectReason::Timeout(ms(20)));
        assert_eq!(rejected.outcome(), Outcome::Refused);

        let result = Deadline::after(ms(20)).sync_scope(|| pipeline.call_sync(succeed));
        let reason = expect_rejected(result).reason;
        assert_eq!(reason, RejectReason::DeadlineExceeded);
    });
    assert_eq!(pipeline.snapshot().bulkhead.unwrap().queued, 0);
}

#[tokio::test(start_paused = true)]
async fn timeout_of_an_enclosing_pipeline_ends_a_wait() {
    let outer = Pipeline::builder("outer").timeout(ms(20)).build().unwrap();
    let inner = one_at_a_time(LONG);
    let nested = || {
        let result = while_full(&inner, || inner.call_sync(succeed));
        Ok::<_, ()>(expect_rejected(result).reason)
    };
    let reason = outer.call(|| async { nested() }).await;
    assert_eq!(reason, Ok(RejectReason::DeadlineExceeded));

    // Nested async calls must also enforce the deadline themselves.
    let unenforced = outer.call_sync(|| Ok::<_, ()>(Deadline::current_unenforced()));
    assert_eq!(unenforced, Ok(Some(Deadline::after(ms(20)))));
}

#[tokio::test(start_paused = true)]
async fn late_attempt_is_neither_interrupted_nor_hedged_nor_retried() {
    let builder = retrying(ms(1)).hedge(HedgeConfig::delay(ms(1)));
    let pipeline = builder.build().unwrap();
    for late in [Ok(7), Err("down")] {
        let mut attempts = 0;
        let result = pipeline.call_builder().timeout(ms(20)).call_sync(|| {
            attempts += 1;

            // The first poll moves the clock.
            let _ = advance(ms(20)).now_or_never();
            assert!(Deadline::current().unwrap().is_expired());
            late
        });

        let expected = late.map_err(|error| {
            CallError::Inner(error, Outcome::Unknown, Some(GiveUpReason::DeadlineTooNear))
        });
        assert_eq!((result, attempts), (expected, 1));
    }
}

#[test]
fn panic_releases_the_permit() {
    let pipeline = one_at_a_time(ms(1));
    let call = || pipeline.call_sync(|| -> ServiceResult { panic!("the operation panics") });
    assert!(catch_unwind(AssertUnwindSafe(call)).is_err());
    assert_eq!(pipeline.call_sync(succeed), Ok(7));
}
