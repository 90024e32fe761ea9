//! Pipelines inside closures that do other work too, and inside their own calls.

use futures::future::{join, join_all};
use tokio::time::timeout;

use super::*;
use crate::{
    AdaptiveLimiterConfig, BulkheadConfig, HedgeConfig, LoadShedderConfig, RateLimiterConfig,
    RetryConfig,
};

async fn opened() -> Pipeline {
    let pipeline = with_breaker();
    fail(&pipeline, 2).await;
    pipeline
}

fn is_closed(pipeline: &Pipeline) -> bool {
    pipeline.snapshot().breaker.unwrap().state == BreakerState::Closed
}

fn retrying() -> PipelineBuilder {
    Pipeline::builder("outer").retry(RetryConfig::constant(ms(1)).no_budget())
}

fn with_bulkhead(bulkhead: BulkheadConfig) -> Pipeline {
    Pipeline::builder("store")
        .bulkhead(bulkhead)
        .build()
        .unwrap()
}

async fn answer_after(millis: u64) -> ServiceResult {
    sleep(ms(millis)).await;
    Ok(7)
}

#[tokio::test(start_paused = true)]
async fn effect_before_an_inner_rejection_is_neither_counted_nor_repeated_nor_called_refused() {
    let outer = retrying()
        .circuit_breaker(sensitive_breaker())
        .non_idempotent();
    let (outer, inner) = (outer.build().unwrap(), opened().await);

    let effects = Cell::new(0);
    for _ in 0..5 {
        let call = outer.call(async || {
            effects.update(|count| count + 1);
            sleep(ms(1)).await;

            // The outer pipeline cannot look into this error.
            let result = inner.call(|| answer_after(0)).await;
            result.map_err(|error| error.to_string())
        });
        assert_eq!(call.await.unwrap_err().outcome(), Outcome::Unknown);
    }

    assert_eq!(effects.get(), 5);
    assert!(is_closed(&outer));
}

#[tokio::test(start_paused = true)]
async fn failure_of_other_work_after_an_inner_rejection_counts() {
    let (outer, inner) = (with_breaker(), opened().await);
    for _ in 0..2 {
        let call = outer.call(async || {
            inner.call(|| answer_after(0)).await.unwrap_err();
            answer_after(1)
                .await
                .and(Err::<(), _>("the replica is down"))
        });
        call.await.unwrap_err();
    }

    assert!(!is_closed(&outer));
}

#[tokio::test(start_paused = true)]
async fn error_that_the_inner_pipeline_calls_healthy_is_no_failure_of_the_outer() {
    let inner = Pipeline::builder("inner").fails_when(|error: &&str| *error != "not found");
    let (outer, inner) = (with_breaker(), inner.build().unwrap());

    for (error, stays_closed) in [("not found", true), ("down", false)] {
        for _ in 0..2 {
            let call = outer.call(|| inner.call(async || ServiceResult::Err(error)));
            assert_eq!(call.await.unwrap_err().outcome(), Outcome::Unknown);
        }
        assert_eq!(is_closed(&outer), stays_closed);
    }
}

#[tokio::test(start_paused = true)]
async fn timeout_counts_in_each_pipeline_that_it_passes_through() {
    let outer = Pipeline::builder("outer").timeout(ms(10)).build().unwrap();
    let (middle, inner) = (with_breaker(), with_breaker());
    for _ in 0..2 {
        let call = outer.call(|| middle.call(|| inner.call(pending::<ServiceResult>)));
        call.await.unwrap_err();
    }

    assert!(!is_closed(&middle) && !is_closed(&inner));
}

#[tokio::test(start_paused = true)]
async fn rejected_hedge_leaves_the_first_attempt_running() {
    let outer = Pipeline::builder("outer").hedge(HedgeConfig::delay(ms(10)));
    let outer = outer.idempotent().build().unwrap();
    let inner = with_bulkhead(BulkheadConfig::max_concurrent_calls(1));

    assert_eq!(outer.call(|| inner.call(|| answer_after(50))).await, Ok(7));
}

#[tokio::test(start_paused = true)]
async fn call_declared_non_idempotent_is_not_repeated_by_any_pipeline_after_an_unknown_outcome() {
    let outer = retrying().idempotent().build().unwrap();
    let undeclared = Pipeline::builder("inner").build().unwrap();
    let declared = Pipeline::builder("inner").non_idempotent().build().unwrap();

    for (inner, attempts, has_fallback) in [(&undeclared, 3, true), (&declared, 1, false)] {
        let payments = Cell::new(0);
        let pay = async || {
            payments.update(|count| count + 1);
            ServiceResult::Err("connection lost")
        };

        let nested = outer
            .call_builder()
            .fallback_value(0)
            .call(|| inner.call(&pay));
        assert_eq!(nested.await.is_ok(), has_fallback);
        assert_eq!(payments.get(), attempts);

        let alone = inner.call_builder().fallback_value(0).call(&pay);
        assert_eq!(alone.await.is_ok(), has_fallback);
    }
}

#[tokio::test(start_paused = true)]
async fn breaker_inside_its_own_trial_closes() {
    let store = opened().await;
    advance(ms(1_000)).await;

    assert_eq!(store.call(|| store.call(|| answer_after(5))).await, Ok(7));
    assert!(is_closed(&store));
}

#[tokio::test(start_paused = true)]
async fn calls_that_fill_a_limit_can_all_enter_it_again_and_stay_within_it() {
    const LIMIT: usize = 4;
    let bulkhead = BulkheadConfig::max_concurrent_calls(LIMIT);
    let adaptive = AdaptiveLimiterConfig::aimd().limit_range(LIMIT..=LIMIT);
    let store = || Pipeline::builder("store");

    for store in [
        store().bulkhead(bulkhead.clone()),
        store().bulkhead(bulkhead.max_queued(2).max_wait(ms(1_000))),
        store().adaptive_concurrency(adaptive.initial_limit(LIMIT)),
        store().load_shed(LoadShedderConfig::in_flight(LIMIT)),
    ] {
        let (store, between) = (store.build().unwrap(), with_breaker());
        let (running, peak) = (Cell::new(0), Cell::new(0));
        let query = async || {
            running.update(|count| count + 1);
            peak.update(|peak| peak.max(running.get()));
            let answer = answer_after(10).await;
            running.update(|count| count - 1);
            answer
        };

        let helper = async |_| {
            between
                .call(|| store.call(|| store.call(&query)))
                .await
                .is_ok()
        };
        let request = async || {
            sleep(ms(1)).await;
            Ok::<_, ()>(join_all((0..3).map(&helper)).await)
        };

        // A second round shows that nothing has leaked.
        for _ in 0..2 {
            let results = join_all((0..LIMIT).map(|_| store.call(&request))).await;
            assert_eq!(results, vec![Ok(vec![true; 3]); LIMIT], "{store:?}");
            assert_eq!(peak.take(), LIMIT, "{store:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn parallel_inner_calls_use_free_places_and_each_pays_its_rate() {
    let store = Pipeline::builder("store").bulkhead(BulkheadConfig::max_concurrent_calls(8));
    let store = store
        .rate_limit(RateLimiterConfig::per_second(4))
        .build()
        .unwrap();

    let start = Instant::now();
    let queries =
        async || Ok::<_, ()>(join_all((0..4).map(|_| store.call(|| answer_after(10)))).await);
    let results = store.call(queries).await.unwrap();

    // The last one has waited for the fifth permit.
    assert_eq!(results.iter().flatten().count(), 4);
    assert_eq!(start.elapsed(), ms(260));
}

#[tokio::test(start_paused = true)]
async fn inner_call_that_outlives_the_outer_keeps_a_place() {
    let store = with_bulkhead(BulkheadConfig::max_concurrent_calls(1));
    let mut inner = Box::pin(store.call(|| answer_after(10)));

    let mut lent = Some(&mut inner);
    let outer = store.call(|| timeout(ms(1), lent.take().unwrap()));
    outer.await.unwrap_err();

    assert!(!is_admitted(&store).await);
    assert_eq!(inner.as_mut().await, Ok(7));
    assert!(is_admitted(&store).await);
}

#[tokio::test(start_paused = true)]
async fn inner_call_gives_up_if_the_one_that_has_the_turn_waits_for_it() {
    let store = with_bulkhead(BulkheadConfig::max_concurrent_calls(1));
    let call = store.call(async || {
        let stuck = timeout(ms(60_000), store.call(pending::<ServiceResult>));
        Ok::<_, ()>(join(stuck, store.call(|| answer_after(0))).await.1)
    });

    let rejected = expect_rejected(call.await.unwrap());
    assert!(matches!(rejected.reason, RejectReason::Bulkhead(_)));
}

#[tokio::test]
async fn blocking_call_can_enter_its_pipeline_again() {
    let store = with_bulkhead(BulkheadConfig::max_concurrent_calls(1));
    let shared = store.clone();
    let call = store.call_blocking(move || shared.call_sync(|| ServiceResult::Ok(7)));
    assert_eq!(call.await, Ok(7));
}

#[cfg(feature = "http")]
#[tokio::test(start_paused = true)]
async fn refusal_that_may_answer_a_repeat_never_reaches_the_caller() {
    use crate::http::StatusClassifier;

    let retry = retrying().attempt_timeout(ms(100)).idempotent();
    let hedge = Pipeline::builder("outer").hedge(HedgeConfig::delay(ms(100)));
    let plain = Pipeline::builder("inner").build().unwrap();

    // The latency and the status of each attempt, and the status that the caller gets.
    for (pipeline, answers, expected) in [
        (retry.clone(), &[(1, 409)][..], Some(409)),
        (retry.clone(), &[(1, 429), (1, 412)], Some(412)),
        (retry.clone(), &[(300, 201), (1, 409), (1, 201)], Some(201)),
        (retry.clone(), &[(1, 502), (1, 412), (1, 412)], None),
        (
            hedge.clone().idempotent(),
            &[(300, 201), (1, 409)],
            Some(201),
        ),
        (
            hedge.clone().idempotent(),
            &[(300, 409), (1, 409)],
            Some(409),
        ),
        (
            hedge.clone().idempotent(),
            &[(300, 502), (1, 409)],
            Some(502),
        ),
    ] {
        let pipeline = pipeline.build().unwrap();
        let attempt = Cell::new(0);
        let send = async || {
            let (latency, status) = answers[attempt.replace(attempt.get() + 1)];
            sleep(ms(latency)).await;
            ::http::Response::builder().status(status).body(())
        };

        let flat = pipeline
            .call_builder()
            .classify(StatusClassifier)
            .call(&send);
        let flat = flat.await.map_err(|error| error.outcome());

        attempt.set(0);
        let inner = || plain.call_builder().classify(StatusClassifier).call(&send);
        let nested = pipeline.call_builder().only_delegates().call(inner);
        let nested = nested.await.map_err(|error| error.outcome());

        for result in [flat, nested] {
            let status = result.map(|response| response.status().as_u16());
            assert_eq!(status, expected.ok_or(Outcome::Unknown), "{answers:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn declaration_holds_whatever_the_closure_does_next_and_reaches_a_delegate() {
    let retries = retrying().idempotent().build().unwrap();
    let payments = Cell::new(0);
    let pay = async || {
        payments.update(|count| count + 1);
        ServiceResult::Err("connection lost")
    };

    let plain = Pipeline::builder("inner").build().unwrap();
    let call = retries.call_builder().fallback_value(0).call(async || {
        let paid = plain.call_builder().non_idempotent().call(&pay).await;
        plain.call(|| answer_after(5)).await.and(paid)
    });
    assert_eq!((call.await.is_ok(), payments.take()), (false, 1));

    let call = plain.call_builder().non_idempotent().only_delegates();
    let call = call.call(|| retries.call_builder().fallback_value(0).call(&pay));
    assert_eq!((call.await.is_ok(), payments.take()), (false, 1));
}

#[tokio::test(start_paused = true)]
async fn timeout_is_no_failure_of_a_call_that_has_had_only_the_rest_of_the_time() {
    let outer = Pipeline::builder("outer").timeout(ms(100)).build().unwrap();
    let inner = with_breaker();
    for _ in 0..3 {
        let call = outer.call(async || {
            sleep(ms(95)).await;
            inner.call(|| answer_after(10)).await
        });
        call.await.unwrap_err();
    }

    assert!(is_closed(&inner));
}

#[tokio::test(start_paused = true)]
async fn later_rejection_does_not_hide_a_failure() {
    let (outer, audit) = (with_breaker(), opened().await);
    let database = Pipeline::builder("database").build().unwrap();
    for _ in 0..2 {
        let call = outer.call(async || {
            let result = database.call(async || ServiceResult::Err("down")).await;
            audit.call(|| answer_after(0)).await.unwrap_err();
            result
        });
        call.await.unwrap_err();
    }

    assert!(!is_closed(&outer));
}

#[tokio::test(start_paused = true)]
async fn retry_waits_for_the_delay_of_a_hedged_attempt_after_the_other_has_timed_out() {
    let pipeline = retrying()
        .attempt_timeout(ms(100))
        .hedge(HedgeConfig::delay(ms(10)));
    let pipeline = pipeline.idempotent().build().unwrap();
    let mut answers = [(20, Err("busy")), (999, Ok(1)), (0, Ok(2))].into_iter();

    let start = Instant::now();
    let call = pipeline
        .call_builder()
        .retry_after(|result: &ServiceResult| result.err().map(|_| ms(5_000)));
    let call = call.call(|| {
        let (latency, answer) = answers.next().unwrap();
        async move { answer_after(latency).await.and(answer) }
    });

    assert_eq!(call.await, Ok(2));
    assert!(start.elapsed() >= ms(5_020), "{:?}", start.elapsed());
}
