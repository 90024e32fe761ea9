//! Tests of the conditions under which calls are coalesced.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::poll;
use tokio::time::{Instant, advance, sleep, timeout};

use super::*;
use crate::breaker::CircuitBreakerConfig;
use crate::deadline::Deadline;
use crate::pipeline::{CallError, Pipeline, RejectReason};

type TestResult = Result<u32, &'static str>;

async fn slow_call(result: TestResult, call_count: &Cell<u32>) -> TestResult {
    call_count.set(call_count.get() + 1);
    sleep(ms(10)).await;
    result
}

#[tokio::test(start_paused = true)]
async fn concurrent_calls_for_same_key_share_one_result() {
    let single_flight = single_flight();
    let call_count = Cell::new(0);
    let started_at = Instant::now();
    let callers = (0..100).map(|number| {
        let call_count = &call_count;
        single_flight.call("a", move || slow_call(Ok(number), call_count))
    });
    let results = join_all(callers).await;
    assert_eq!(results, [Ok(0); 100], "all get the leader's result");
    assert_eq!((call_count.get(), started_at.elapsed()), (1, ms(10)));

    let stats = single_flight.stats();
    assert_eq!(
        (stats.executed, stats.coalesced, stats.bypassed),
        (1, 99, 0)
    );
    assert!(single_flight.is_empty());
}

#[tokio::test(start_paused = true)]
async fn calls_for_different_keys_run_independently() {
    let single_flight = single_flight();
    let call_count = Cell::new(0);
    let mut hanging = Box::pin(single_flight.call("a", pending::<TestResult>));
    assert!(poll!(&mut hanging).is_pending());
    assert_eq!(
        single_flight
            .call("b", || slow_call(Ok(1), &call_count))
            .await,
        Ok(1)
    );
    assert_eq!(single_flight.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn call_after_completion_starts_new_flight() {
    let single_flight = single_flight();
    let call_count = Cell::new(0);
    for number in 0..3 {
        let result = single_flight.call("a", || slow_call(Ok(number), &call_count));
        assert_eq!(result.await, Ok(number));
    }
    assert_eq!(call_count.get(), 3);
}

#[tokio::test(start_paused = true)]
async fn new_caller_does_not_join_completed_flight() {
    let single_flight = single_flight();
    let service = Service::default();
    let [mut first, mut second] = enqueue_callers(&single_flight, &service, [1, 2]).await;
    service.respond();
    assert_eq!(poll!(&mut first), Poll::Ready(1));

    let mut third = Box::pin(single_flight.call("a", || service.call(3)));
    assert!(poll!(&mut third).is_pending());
    assert_eq!(poll!(&mut second), Poll::Ready(1));
    assert_eq!(
        single_flight.len(),
        1,
        "a waiter of the old flight must not remove the new flight"
    );

    service.respond();
    assert_eq!(poll!(&mut third), Poll::Ready(3));
}

#[tokio::test(start_paused = true)]
async fn errors_are_shared_by_default() {
    let single_flight = single_flight();
    let call_count = Cell::new(0);
    let call = || single_flight.call("a", || slow_call(Err("down"), &call_count));
    let results = tokio::join!(call(), call(), call());
    let down = Err("down");
    assert_eq!((results, call_count.get()), ((down, down, down), 1));
}

#[tokio::test(start_paused = true)]
async fn unshared_result_goes_to_leader_and_next_waiter_calls() {
    let single_flight = single_flight().share_if(Result::is_ok);
    let call_count = Cell::new(0);
    let started_at = Instant::now();
    let call = async |result| {
        let result = single_flight
            .call("a", || slow_call(result, &call_count))
            .await;
        (result, started_at.elapsed())
    };

    let results = tokio::join!(
        call(Err("first")),
        call(Err("second")),
        call(Ok(3)),
        call(Ok(4)),
        call(Err("fifth")),
    );

    let shared = (Ok(3), ms(30));
    let first = (Err("first"), ms(10));
    let second = (Err("second"), ms(20));
    assert_eq!(results, (first, second, shared, shared, shared));
    assert_eq!((call_count.get(), single_flight.stats().coalesced), (3, 2));
    assert!(single_flight.is_empty());
}

#[tokio::test(start_paused = true)]
async fn call_bypasses_coalescing_at_capacity() {
    let config = SingleFlightConfig::new(1);
    let single_flight = SingleFlight::<String, TestResult>::new(&config).expect("valid config");
    let call_count = Cell::new(0);
    let results = tokio::join!(
        single_flight.call("a", || slow_call(Ok(1), &call_count)),
        single_flight.call("b", || slow_call(Ok(2), &call_count)),
        single_flight.call("b", || slow_call(Ok(3), &call_count)),
        single_flight.call("a", || slow_call(Ok(4), &call_count)),
    );
    assert_eq!(results, (Ok(1), Ok(2), Ok(3), Ok(1)));

    let stats = single_flight.stats();
    assert_eq!((stats.executed, stats.coalesced, stats.bypassed), (3, 1, 2));
    assert_eq!(
        single_flight
            .call("c", || slow_call(Ok(5), &call_count))
            .await,
        Ok(5)
    );
    assert_eq!(single_flight.stats().bypassed, 2, "capacity is free again");
}

#[tokio::test(start_paused = true)]
async fn completed_flights_are_removed() {
    let single_flight =
        SingleFlight::<u32, u32>::new(&SingleFlightConfig::new(100)).expect("valid config");
    for key in 0..100_000 {
        let call = single_flight.call(&key, || async move { key });
        assert_eq!(call.await, key);
    }

    assert_eq!(
        (single_flight.len(), single_flight.stats().bypassed),
        (0, 0)
    );
}

#[tokio::test(start_paused = true)]
async fn flight_older_than_max_join_age_is_not_joined() {
    let config = SingleFlightConfig::new(10).max_join_age(ms(100));
    let single_flight = SingleFlight::<String, TestResult>::new(&config).expect("valid config");
    let call_count = Cell::new(0);
    let mut hanging = Box::pin(single_flight.call("a", pending::<TestResult>));
    assert!(poll!(&mut hanging).is_pending());

    advance(ms(99)).await;
    let mut early = Box::pin(single_flight.call("a", || slow_call(Ok(1), &call_count)));
    assert!(poll!(&mut early).is_pending());
    assert_eq!(call_count.get(), 0);

    advance(ms(1)).await;
    let call = || single_flight.call("a", || slow_call(Ok(2), &call_count));
    let late = timeout(ms(50), async { tokio::join!(call(), call()) });
    assert_eq!(late.await, Ok((Ok(2), Ok(2))));
    assert_eq!(call_count.get(), 1, "the late callers share a new call");
    assert!(poll!(&mut early).is_pending());

    drop(hanging);
    assert_eq!(early.await, Ok(1));
    assert!(single_flight.is_empty());
}

#[tokio::test(start_paused = true)]
async fn forgotten_flight_keeps_waiters_but_accepts_no_more() {
    let single_flight = single_flight();
    let call_count = Cell::new(0);
    let mut first = Box::pin(single_flight.call("a", || slow_call(Ok(1), &call_count)));
    let mut second = Box::pin(single_flight.call("a", || slow_call(Ok(2), &call_count)));
    assert!(poll!(&mut first).is_pending() && poll!(&mut second).is_pending());

    single_flight.forget("a");
    single_flight.forget("missing");
    let third = single_flight.call("a", || slow_call(Ok(3), &call_count));
    assert_eq!(tokio::join!(first, second, third), (Ok(1), Ok(1), Ok(3)));
    assert!(single_flight.is_empty());
}

#[tokio::test(start_paused = true)]
async fn coalesced_call_passes_through_pipeline_once() {
    let pipeline = Pipeline::builder("shop")
        .circuit_breaker(CircuitBreakerConfig::consecutive_failures(2))
        .attempt_timeout(ms(5))
        .build()
        .expect("valid pipeline");
    let single_flight = single_flight();

    let call_count = Cell::new(0);
    let call = || single_flight.call("a", || pipeline.call(|| slow_call(Ok(1), &call_count)));
    let results = tokio::join!(call(), call(), call());
    for result in [results.0, results.1, results.2] {
        let Err(CallError::Rejected(rejected, _)) = result else {
            panic!("expected an attempt timeout");
        };
        assert_eq!(rejected.reason, RejectReason::AttemptTimeout(ms(5)));
    }

    // The breaker recorded only one failure, so it is still closed.
    assert_eq!(pipeline.call(|| async { TestResult::Ok(2) }).await, Ok(2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn multithreaded_callers_all_complete_and_leave_no_flights() {
    let single_flight =
        SingleFlight::<u32, u32>::new(&SingleFlightConfig::new(100)).expect("valid config");
    let single_flight = Arc::new(single_flight);
    let tasks = (0..8).map(|_| {
        let single_flight = Arc::clone(&single_flight);
        tokio::spawn(async move {
            for round in 0..2_000_u32 {
                let key = round % 3;
                let call = single_flight.call(&key, || async move {
                    tokio::task::yield_now().await;
                    key
                });

                if round % 5 == 0 {
                    // Poll once and drop, as a leader, as a waiter, or after completion.
                    let mut call = Box::pin(call);
                    let _ = poll!(&mut call);
                } else {
                    assert_eq!(call.await, key);
                }
            }
        })
    });

    for task in tasks.collect::<Vec<_>>() {
        task.await.expect("no panic");
    }

    assert!(single_flight.is_empty());
}

#[tokio::test(start_paused = true)]
async fn waiter_does_not_get_the_timeout_of_an_impatient_leader() {
    let flights = single_flight::<bool>();
    let is_answered = async || {
        let limit = Deadline::current().map_or(Duration::MAX, Deadline::remaining);
        timeout(limit, sleep(ms(50))).await.is_ok()
    };

    let leader = Deadline::after(ms(10)).scope(flights.call("a", is_answered));
    let waiter = flights.call("a", is_answered);
    assert_eq!(tokio::join!(leader, waiter), (false, true));
}

#[tokio::test(start_paused = true)]
async fn call_that_requests_its_own_key_does_not_wait_for_itself() {
    let flights = single_flight::<u32>();
    let load = async || {
        sleep(ms(10)).await;
        let through_another_key = flights.call("b", || flights.call("a", async || 1)).await;
        through_another_key + flights.call("a", async || 2).await
    };

    let both = async { tokio::join!(flights.call("a", load), flights.call("a", load)) };
    assert_eq!(timeout(ms(1_000), both).await, Ok((3, 3)));
    assert_eq!(flights.stats().coalesced, 1);
    assert!(flights.is_empty());
}
