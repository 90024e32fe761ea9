//! Tests of calls with concurrent hedged attempts.

use std::cell::{Cell, RefCell};
use std::future::{Pending, pending};
use std::pin::Pin;
use std::rc::Rc;

use futures::poll;
use proptest::prelude::*;
use tokio::time::{Instant, advance, sleep};

use super::*;
use crate::backoff::Jitter;
use crate::breaker::CircuitBreakerConfig;
use crate::bulkhead::BulkheadConfig;
use crate::call_effect::Outcome;
use crate::classification::Classification;
use crate::hedge::HedgeConfig;
use crate::pipeline::{
    CallBuilder, CallError, CallFuture, CallOptions, MakeAttempt, Pipeline, PipelineBuilder,
    RejectReason, Unclassified,
};
use crate::retry::{RetryBudgetConfig, RetryConfig};

type TestResult = Result<u32, &'static str>;

fn build(builder: PipelineBuilder) -> Pipeline {
    builder.build().expect("valid pipeline")
}

fn builder() -> PipelineBuilder {
    Pipeline::builder("twice").idempotent()
}

/// Returns a hedge that starts a second attempt after 20 ms and a third after 40 ms.
fn hedge() -> HedgeConfig {
    HedgeConfig::delay(ms(20)).max_attempts(3).no_budget()
}

fn classify(result: &TestResult) -> Classification {
    match result {
        Ok(503) | Err("busy") => Classification::Refused,
        Err("deadlock") => Classification::Conflict,
        Err("not found") => Classification::Ignored,
        Ok(_) => Classification::Success,
        Err(_) => Classification::Unknown,
    }
}

/// Makes one call whose successive attempts have the latencies (in ms) and results in `attempts`.
/// Further attempts hang. Returns the result, the number of attempts started, and the elapsed time.
async fn call(
    pipeline: &Pipeline,
    attempts: &[(u64, TestResult)],
) -> (Result<u32, CallError<&'static str>>, usize, Duration) {
    let started = Cell::new(0);
    let started_at = Instant::now();

    let call = pipeline.call_builder().classify(classify).call(|| {
        let attempt = attempts.get(started.get()).copied();
        started.set(started.get() + 1);

        async move {
            let Some((elapsed, result)) = attempt else {
                return pending().await;
            };
            sleep(ms(elapsed)).await;
            result
        }
    });

    let result = call.await;
    (result, started.get(), started_at.elapsed())
}

#[tokio::test(start_paused = true)]
async fn conflict_waits_for_other_attempts() {
    let pipeline = build(builder().hedge(hedge()));
    let (result, ..) = call(&pipeline, &[(30, Ok(1)), (1, Err("deadlock"))]).await;
    assert_eq!(result, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn first_success_wins() {
    let pipeline = build(builder().hedge(hedge()));
    let cases = [
        (&[(19, Ok(1)), (1, Ok(2))][..], Ok(1), 1, 19),
        (&[(90, Ok(1)), (10, Ok(2))][..], Ok(2), 2, 30),
        (&[(90, Ok(1)), (90, Ok(2)), (5, Ok(3))][..], Ok(3), 3, 45),
        (&[(50, Ok(1)), (90, Ok(2)), (90, Ok(3))][..], Ok(1), 3, 50),
    ];

    for (attempts, result, started, elapsed) in cases {
        assert_eq!(
            call(&pipeline, attempts).await,
            (result, started, ms(elapsed))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn failure_starts_next_attempt_at_once_and_ends_call_only_if_none_is_left() {
    let pipeline = build(builder().hedge(hedge()));
    let failed = |outcome| Err(CallError::Inner("busy", outcome, None));
    let not_found = || Err(CallError::Inner("not found", Outcome::Done, None));
    let busy = |elapsed| (elapsed, Err("busy"));
    let cases = [
        (&[busy(5), (5, Ok(2))][..], Ok(2), 2, 10),
        (
            &[(0, Err("lost")), (0, Ok(503)), (0, Ok(3))][..],
            Ok(3),
            3,
            0,
        ),
        // The third attempt starts one delay after the second.
        (&[busy(5), (90, Ok(2)), (1, Ok(3))][..], Ok(3), 3, 26),
        (&[(90, Ok(1)), busy(1), (1, Ok(3))][..], Ok(3), 3, 22),
        (&[(30, Err("lost")), (25, Ok(2))][..], Ok(2), 3, 45),
        (
            &[busy(25), busy(1), busy(1)][..],
            failed(Outcome::Refused),
            3,
            25,
        ),
        (
            &[(1, Err("lost")), busy(1), busy(1)][..],
            failed(Outcome::Unknown),
            3,
            3,
        ),
        (
            &[(25, Ok(503)), (7, Ok(503)), (1, Ok(503))][..],
            Ok(503),
            3,
            27,
        ),
        (&[(5, Err("not found"))][..], not_found(), 1, 5),
        (
            &[(90, Ok(1)), (5, Err("not found"))][..],
            not_found(),
            2,
            25,
        ),
    ];

    for (attempts, result, started, elapsed) in cases {
        assert_eq!(
            call(&pipeline, attempts).await,
            (result, started, ms(elapsed))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn failure_starts_next_attempt_only_if_idempotency_and_budget_allow() {
    let attempts = [(1, Err("busy")), (1, Ok(2))];
    let non_idempotent = build(builder().non_idempotent().hedge(hedge()));
    assert_eq!(call(&non_idempotent, &attempts).await.1, 1);

    // A quantile without samples has no delay yet.
    let pipeline = build(builder().hedge(HedgeConfig::quantile(0.9)));
    for expected in [2, 2, 2, 1] {
        assert_eq!(call(&pipeline, &attempts).await.1, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn no_attempt_starts_during_the_delay_that_the_service_requested() {
    let hedge = HedgeConfig::delay(ms(20)).max_attempts(3);
    let hedged = builder().hedge(hedge);
    let retried = builder().retry(RetryConfig::constant(ms(0))).hedge(hedge);

    // Each attempt fails after the given time, and requests the given delay.
    for (builder, attempts, expected) in [
        (&hedged, &[(1, Some(50))][..], &[0][..]),
        (&hedged, &[(1, Some(0)), (1, None), (1, None)], &[0, 1, 2]),
        (&hedged, &[(60, None), (1, Some(50))], &[0, 20]),
        (
            &hedged,
            &[(60, None), (1, Some(9)), (1, None)],
            &[0, 20, 40],
        ),
        (&retried, &[(60, None), (1, Some(50))], &[0, 20, 71]),
    ] {
        let pipeline = build(builder.clone());
        let origin = Instant::now();

        let starts = RefCell::new(Vec::new());
        let requested = |result: &Result<(), Option<u64>>| result.err()?.map(ms);
        let call = pipeline.call_builder().retry_after(requested);
        let call = call.call_with(|attempt| {
            starts.borrow_mut().push(origin.elapsed().as_millis());
            let failure = attempts.get(attempt.number() as usize - 1).copied();
            async move {
                let Some((elapsed, delay)) = failure else {
                    return Ok(());
                };
                sleep(ms(elapsed)).await;
                Err(delay)
            }
        });

        let _result = call.await;
        assert_eq!(*starts.borrow(), expected, "{attempts:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn failed_result_is_dropped_before_next_attempt() {
    let pipeline = build(builder().hedge(hedge()));
    let connection = Rc::new(());
    let call = pipeline.call(|| {
        assert_eq!(Rc::strong_count(&connection), 1);
        std::future::ready(Err::<(), _>(Rc::clone(&connection)))
    });
    assert!(call.await.is_err());
}

#[tokio::test(start_paused = true)]
async fn only_idempotent_calls_are_hedged() {
    let idempotent = build(builder().hedge(hedge()));
    let non_idempotent = build(builder().non_idempotent().hedge(hedge()));

    let count_attempts = async |call_builder: CallBuilder<'_, _>| {
        let started = Cell::new(0);
        let call = call_builder.call(|| {
            started.set(started.get() + 1);
            async {
                sleep(ms(30)).await;
                TestResult::Ok(7)
            }
        });
        assert_eq!(call.await, Ok(7));

        started.get()
    };
    assert_eq!(count_attempts(idempotent.call_builder()).await, 2);
    assert_eq!(
        count_attempts(idempotent.call_builder().non_idempotent()).await,
        1
    );
    assert_eq!(count_attempts(non_idempotent.call_builder()).await, 1);
    assert_eq!(
        count_attempts(non_idempotent.call_builder().idempotent()).await,
        2
    );
}

#[tokio::test(start_paused = true)]
async fn losing_attempts_are_dropped_on_completion() {
    let pipeline = build(builder().hedge(hedge()));
    let alive = Rc::new(());
    let numbers = RefCell::new(Vec::new());

    let work = |number| {
        let alive = Rc::clone(&alive);
        async move {
            let _alive = alive;
            match number {
                3 => TestResult::Ok(number),
                _ => pending().await,
            }
        }
    };

    let mut call = Box::pin(pipeline.call_builder().call_with(|attempt| {
        numbers
            .borrow_mut()
            .push((attempt.number(), attempt.last_error().cloned()));
        work(attempt.number())
    }));
    assert!(poll!(&mut call).is_pending());

    advance(ms(20)).await;
    assert!(poll!(&mut call).is_pending());
    assert_eq!(Rc::strong_count(&alive), 3);
    assert_eq!((&mut call).await, Ok(3));
    assert_eq!(Rc::strong_count(&alive), 1);

    drop(call);
    let mut dropped = Box::pin(pipeline.call(|| work(0)));
    assert!(poll!(&mut dropped).is_pending());

    advance(ms(20)).await;
    assert!(poll!(&mut dropped).is_pending());
    assert_eq!(Rc::strong_count(&alive), 3);

    drop(dropped);
    assert_eq!(Rc::strong_count(&alive), 1);
    assert_eq!(*numbers.borrow(), [(1, None), (2, None), (3, None)]);
}

#[tokio::test(start_paused = true)]
async fn outer_policies_see_hedged_attempts_as_one() {
    let breaker = CircuitBreakerConfig::consecutive_failures(2).open_duration(ms(1_000));
    let pipeline = build(
        builder()
            .circuit_breaker(breaker)
            .bulkhead(BulkheadConfig::max_concurrent_calls(1))
            .attempt_timeout(ms(50))
            .hedge(hedge()),
    );

    let all = [(25, Err("lost")), (7, Err("lost")), (7, Err("lost"))];
    let (result, started, _) = call(&pipeline, &all).await;
    assert!(result.is_err());
    assert_eq!(started, 3, "one bulkhead permit covers all attempts");

    // The breaker has recorded one failure. The attempt timeout runs from the first attempt.
    let (result, started, elapsed) = call(&pipeline, &[]).await;
    let Err(CallError::Rejected(rejected, _)) = result else {
        panic!("expected a timeout, because all attempts hang");
    };

    assert_eq!(rejected.reason, RejectReason::AttemptTimeout(ms(50)));
    assert_eq!(
        (rejected.attempts, rejected.outcome()),
        (3, Outcome::Unknown)
    );
    assert_eq!((started, elapsed), (3, ms(50)));

    let (result, started, _) = call(&pipeline, &[]).await;
    assert!(result.is_err());
    assert_eq!(started, 0, "the breaker is open after two failures");
}

#[tokio::test(start_paused = true)]
async fn retry_runs_after_all_hedged_attempts_fail() {
    let retry = RetryConfig::constant(ms(10))
        .jitter(Jitter::None)
        .no_budget();
    let hedge = HedgeConfig::delay(ms(20));
    let pipeline = build(builder().retry(retry).hedge(hedge));
    let attempts = [(25, Err("busy")), (7, Err("busy")), (30, Ok(3)), (5, Ok(4))];
    let expected = (Ok(4), 4, ms(27) + ms(10) + ms(25));
    assert_eq!(call(&pipeline, &attempts).await, expected);
}

#[tokio::test(start_paused = true)]
async fn hedges_and_retries_share_one_budget() {
    let budget = RetryBudgetConfig::ratio(0.0).min_per_second(2);
    let retry = RetryConfig::constant(ms(1))
        .jitter(Jitter::None)
        .budget(budget);
    let shared = build(builder().retry(retry).hedge(HedgeConfig::delay(ms(20))));
    let hedge_only = build(builder().hedge(HedgeConfig::delay(ms(20)).budget(budget)));
    let retried = [(0, Err("busy")), (0, Err("busy")), (0, Ok(3))];
    let hedged = [(30, Ok(1)), (5, Ok(2))];
    assert_eq!(call(&shared, &retried).await, (Ok(3), 3, ms(1)));
    assert_eq!(call(&shared, &hedged).await, (Ok(1), 1, ms(30)));

    let (result, started, _) = call(&shared, &retried).await;
    assert_eq!((result.is_err(), started), (true, 1));

    for expected in [(Ok(2), 2, ms(25)), (Ok(2), 2, ms(25)), (Ok(1), 1, ms(30))] {
        assert_eq!(call(&hedge_only, &hedged).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn quantile_delay_is_learned_from_successes_and_slow_calls() {
    let hedge = HedgeConfig::quantile(0.9).min_delay(ms(5)).no_budget();
    let pipeline = build(builder().hedge(hedge));
    for elapsed in 1..=20 {
        let result = call(&pipeline, &[(elapsed, Ok(1))]).await;
        assert_eq!(result, (Ok(1), 1, ms(elapsed)), "too few samples to hedge");
    }

    // 18 of 20 calls took at most 18 ms. Failures faster than that are not sampled.
    for _ in 0..20 {
        assert_eq!(call(&pipeline, &[(1, Err("busy")); 2]).await.1, 2);
    }

    assert_eq!(call(&pipeline, &[(18, Ok(1))]).await.1, 1);
    let slow = [(90, Ok(1)), (2, Ok(2))];

    // Now 19 of 21 calls took at most 18 ms. After the next call, 20 of 22 took at most 19 ms.
    assert_eq!(call(&pipeline, &slow).await, (Ok(2), 2, ms(20)));
    assert_eq!(call(&pipeline, &slow).await, (Ok(2), 2, ms(21)));

    for _ in 0..600 {
        call(&pipeline, &[(1, Ok(1))]).await.0.expect("succeeds");
    }

    assert_eq!(call(&pipeline, &slow).await, (Ok(2), 2, ms(7)), "min_delay");
}

/// An attempt factory that can create only a limited number of attempts.
struct LimitedAttempts {
    remaining: u32,
    more_flags: Vec<bool>,
}

impl MakeAttempt<u32, &'static str> for &mut LimitedAttempts {
    type Future = Pending<TestResult>;

    fn make_attempt(&mut self, _: u32, more: impl FnOnce() -> bool) -> Self::Future {
        self.remaining -= 1;
        self.more_flags.push(more());
        pending()
    }

    fn reclaim(&mut self, _: Pin<&mut Self::Future>) -> bool {
        self.remaining += 1;
        false
    }

    fn can_retry(&self) -> bool {
        self.remaining > 0
    }
}

#[tokio::test(start_paused = true)]
async fn hedging_stops_when_no_more_attempts_can_be_created() {
    let pipeline = build(builder().timeout(ms(100)).hedge(hedge()));
    for (remaining, expected) in [(2, &[true, true][..]), (9, &[true, true, false])] {
        let more_flags = Vec::new();
        let mut attempts = LimitedAttempts {
            remaining,
            more_flags,
        };

        let call = CallFuture::new(&pipeline, CallOptions::new(), Unclassified, &mut attempts);
        let Err(CallError::Rejected(rejected, _)) = call.await else {
            panic!("expected a timeout, because all attempts hang");
        };

        assert_eq!(
            (&attempts.more_flags[..], attempts.remaining),
            (expected, remaining),
            "all attempts are reclaimed"
        );
        assert_eq!(rejected.outcome(), Outcome::Refused, "no attempt was sent");
    }
}

/// An attempt factory whose attempts fail without reaching the service, the second before the
/// first.
struct UnsentAttempts;

impl MakeAttempt<u32, &'static str> for UnsentAttempts {
    type Future = Pin<Box<dyn Future<Output = TestResult>>>;

    fn make_attempt(&mut self, number: u32, _: impl FnOnce() -> bool) -> Self::Future {
        Box::pin(async move {
            sleep(ms(if number == 1 { 50 } else { 10 })).await;
            Err("no connection")
        })
    }

    fn reclaim(&mut self, _: Pin<&mut Self::Future>) -> bool {
        false
    }
}

#[tokio::test(start_paused = true)]
async fn unsent_attempts_have_refused_outcome() {
    let pipeline = build(builder().hedge(HedgeConfig::delay(ms(20))));
    let call = CallFuture::new(&pipeline, CallOptions::new(), Unclassified, UnsentAttempts);
    let error = CallError::Inner("no connection", Outcome::Refused, None);
    assert_eq!(call.await, Err(error));
}

proptest! {
    /// Compares the pipeline with the reference model in `simulate`.
    #[test]
    fn call_ends_with_first_non_failure_or_last_failure(
        attempts in prop::collection::vec((1_u64..100, 0_usize..3), 3),
        delay in 1_u64..50,
    ) {
        let results = [Ok(7), Err("busy"), Err("not found")];
        let attempts: Vec<_> =
            attempts.iter().map(|(elapsed, end)| (*elapsed, results[*end])).collect();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .expect("the test runtime can be built");
        let hedge = HedgeConfig::delay(ms(delay)).max_attempts(3).no_budget();
        let pipeline = build(builder().hedge(hedge));
        let (result, started, elapsed) = runtime.block_on(call(&pipeline, &attempts));
        let (expected, expected_started, at) = simulate(&attempts, delay);
        let result = result.map_err(|error| match error {
            CallError::Inner(error, ..) => error,
            CallError::Rejected(rejected, _) => panic!("{rejected}"),
        });
        prop_assert_eq!((result, started, elapsed), (expected, expected_started, ms(at)));
    }
}

/// Simulates a hedged call in steps of 1 ms. Returns its result, the number of attempts started,
/// and its latency.
fn simulate(attempts: &[(u64, TestResult)], delay: u64) -> (TestResult, usize, u64) {
    let mut running = vec![(0, attempts[0])];
    let mut started = 1;
    let mut next_at = delay;
    for now in 0.. {
        while let Some(at) = running
            .iter()
            .position(|(started_at, (elapsed, _))| started_at + elapsed == now)
        {
            let (_, (_, result)) = running.remove(at);
            if result == Err("busy") && started < attempts.len() {
                running.push((now, attempts[started]));
                started += 1;
                next_at = now + delay;
            } else if result != Err("busy") || running.is_empty() {
                return (result, started, now);
            }
        }

        if started < attempts.len() && now == next_at {
            running.push((now, attempts[started]));
            started += 1;
            next_at = now + delay;
        }
    }

    unreachable!("every attempt eventually completes")
}

#[tokio::test(start_paused = true)]
async fn no_hedged_attempt_starts_after_the_deadline() {
    let pipeline = build(builder().hedge(hedge()));
    let attempts = Cell::new(0);
    let call = pipeline.call(|| async {
        attempts.set(attempts.get() + 1);
        sleep(ms(100)).await;
        TestResult::Ok(7)
    });
    assert_eq!(crate::Deadline::after(ms(30)).scope(call).await, Ok(7));
    assert_eq!(attempts.get(), 2);
}
