//! Tests for calls that return a stream.

use std::future::ready;

use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};

use super::*;
use crate::adaptive::AdaptiveLimiterConfig;
use crate::breaker::{OnCancel, Window};
use crate::bulkhead::BulkheadConfig;
use crate::hedge::HedgeConfig;
use crate::retry::RetryConfig;
use crate::throttle::ThrottleConfig;

type Items = BoxStream<'static, ServiceResult>;

/// A step of a scripted stream.
#[derive(Debug, Clone, Copy)]
enum Step {
    /// An item, this many milliseconds after the reader has asked for it.
    Item(u64),
    Fail,
    Stall,
}

use Step::{Fail, Item, Stall};

fn script(steps: &[Step]) -> Items {
    let run = async |step| match step {
        Item(0) => Ok(7),
        Item(delay) => sleep(ms(delay)).map(|()| Ok(7)).await,
        Fail => Err("broken"),
        Stall => pending().await,
    };
    stream::iter(steps.to_vec()).then(run).boxed()
}

async fn open(pipeline: &Pipeline, steps: &[Step]) -> CallStream<Items> {
    let stream = pipeline.call_stream(|| ready(Ok(script(steps)))).await;
    stream.expect("the call is admitted")
}

fn counting_breaker() -> CircuitBreakerConfig {
    let breaker = CircuitBreakerConfig::failure_rate(1.0);
    breaker.window(Window::Calls(100)).min_calls(100)
}

/// Adds a breaker that only counts, and a bulkhead for one call.
fn observed(builder: PipelineBuilder) -> PipelineBuilder {
    builder
        .circuit_breaker(counting_breaker())
        .bulkhead(BulkheadConfig::max_concurrent_calls(1))
}

fn model() -> PipelineBuilder {
    Pipeline::builder("model")
}

/// Returns the permits in use, the recorded calls and the failed calls.
fn counts(pipeline: &Pipeline) -> (usize, u32, u32) {
    let snapshot = pipeline.snapshot();
    let window = snapshot.breaker.unwrap().window;
    let in_use = snapshot.bulkhead.map_or(0, |bulkhead| bulkhead.in_use);
    (in_use, window.calls, window.failed)
}

/// Reads `stream` to its end, with `pause` after each item. Returns the number of items, and the
/// timeout that ended it.
async fn read(stream: &mut CallStream<Items>, pause: Duration) -> (usize, Option<RejectReason>) {
    let mut items = 0;
    loop {
        match stream.next().await {
            Some(Ok(_)) => items += 1,
            Some(Err(error)) => {
                assert_eq!(error.outcome(), Outcome::Unknown);
                assert_eq!(stream.next().await, None);
                return (items, error.rejected().map(|rejected| rejected.reason));
            }
            None => return (items, None),
        }
        sleep(pause).await;
    }
}

#[tokio::test(start_paused = true)]
async fn stream_holds_its_permit_and_reports_how_it_ended() {
    use RejectReason::{AttemptTimeout, IdleTimeout, Timeout};

    let attempt = || observed(model()).attempt_timeout(ms(250));
    let idle = || attempt().idle_timeout(ms(150));
    let total = || observed(model().timeout(ms(450))).idle_timeout(ms(150));
    let steady = &[Item(100); 9][..];

    for (builder, steps, items, timeout, elapsed, failed) in [
        (observed(model()), steady, 9, None, 900, 0),
        (
            observed(model()),
            &[Item(100), Fail, Item(0)],
            1,
            None,
            100,
            1,
        ),
        (attempt(), steady, 2, Some(AttemptTimeout(ms(250))), 250, 1),
        (idle(), steady, 9, None, 900, 0),
        (idle(), &[Stall], 0, Some(IdleTimeout(ms(150))), 150, 1),
        (
            idle(),
            &[Item(100), Stall],
            1,
            Some(IdleTimeout(ms(150))),
            250,
            1,
        ),
        (total(), steady, 4, Some(Timeout(ms(450))), 450, 1),
    ] {
        let pipeline = builder.build().unwrap();
        let mut events = pipeline.subscribe();
        let start = Instant::now();
        let mut stream = open(&pipeline, steps).await;
        assert_eq!(counts(&pipeline), (1, 0, 0));

        assert_eq!(read(&mut stream, Duration::ZERO).await, (items, timeout));
        assert_eq!(start.elapsed(), ms(elapsed), "{steps:?}");
        assert_eq!(counts(&pipeline), (0, 1, failed), "{steps:?}");

        let event = events
            .try_recv()
            .map(|event| (event.policy, event.kind.name()));
        assert_eq!(event, timeout.map(|reason| (reason.policy(), "timed_out")));
    }
}

#[tokio::test(start_paused = true)]
async fn slow_reader_causes_no_idle_timeout_and_no_failure() {
    let timeout = Some(RejectReason::Timeout(ms(2_500)));
    for step in [Item(0), Item(100)] {
        for (builder, expected) in [
            (model(), (5, None)),
            (model().timeout(ms(2_500)), (3, timeout)),
        ] {
            let pipeline = observed(builder).idle_timeout(ms(150)).build().unwrap();
            let mut stream = open(&pipeline, &[step; 5]).await;
            assert_eq!(read(&mut stream, ms(1_000)).await, expected, "{step:?}");
            assert_eq!(counts(&pipeline), (0, 1, 0), "{step:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn item_that_arrived_in_time_is_delivered_to_a_reader_that_returns_late() {
    let pipeline = model().idle_timeout(ms(150)).build().unwrap();
    let mut stream = open(&pipeline, &[Item(100)]).await;
    assert_eq!(stream.next().now_or_never(), None);

    advance(ms(1_000)).await;
    assert_eq!(stream.next().await, Some(Ok(7)));
}

#[tokio::test(start_paused = true)]
async fn wait_for_the_response_ends_at_the_attempt_timeout_or_else_the_idle_timeout() {
    let retrying = || {
        model()
            .retry(RetryConfig::constant(Duration::ZERO))
            .idempotent()
    };
    for (builder, reason, elapsed) in [
        (retrying(), RejectReason::IdleTimeout(ms(100)), 300),
        (
            retrying().attempt_timeout(ms(300)),
            RejectReason::AttemptTimeout(ms(300)),
            900,
        ),
    ] {
        let builder = builder.idle_timeout(ms(100));
        let start = Instant::now();
        let pipeline = builder.clone().build().unwrap();
        let streamed = pipeline.call_stream(pending::<Result<Items, _>>).await;
        assert_eq!(expect_rejected(streamed.map(|_| 0)).reason, reason);
        assert_eq!(start.elapsed(), ms(elapsed));

        let plain = builder
            .build()
            .unwrap()
            .call(pending::<ServiceResult>)
            .await;
        assert_eq!(expect_rejected(plain).reason, reason);
        assert_eq!(start.elapsed(), ms(2 * elapsed));
    }
}

#[tokio::test(start_paused = true)]
async fn nested_code_inherits_only_the_timeouts_that_cover_the_stream() {
    let remaining = || Deadline::current().unwrap().remaining().as_millis() as u32;
    let attempt = || model().timeout(ms(900)).attempt_timeout(ms(300));
    for (builder, expected) in [(attempt(), 300), (attempt().idle_timeout(ms(100)), 900)] {
        let pipeline = builder.build().unwrap();
        let stream = pipeline.call_stream(|| async {
            assert_eq!(remaining(), expected);
            Ok(stream::repeat_with(|| ServiceResult::Ok(remaining())))
        });
        assert_eq!(stream.await.unwrap().next().await, Some(Ok(expected)));
    }
}

#[tokio::test(start_paused = true)]
async fn only_opening_is_retried_or_hedged() {
    let builder = model().retry(RetryConfig::constant(ms(10))).idempotent();
    let pipeline = observed(builder)
        .hedge(HedgeConfig::delay(ms(50)))
        .build()
        .unwrap();
    let attempts = Cell::new(0);
    let call = pipeline.call_stream(|| {
        attempts.set(attempts.get() + 1);
        ready(match attempts.get() {
            1 | 2 => Err("down"),
            _ => Ok(script(&[Item(100), Fail])),
        })
    });

    let results: Vec<_> = call.await.unwrap().collect().await;
    assert_eq!(
        results,
        [
            Ok(7),
            Err(CallError::Inner("broken", Outcome::Unknown, None))
        ]
    );
    assert_eq!((attempts.get(), counts(&pipeline)), (3, (0, 2, 2)));
}

#[tokio::test(start_paused = true)]
async fn classifier_decides_whether_an_error_of_the_stream_is_a_failure() {
    for (classification, outcome, expected) in [
        (Classification::Success, Outcome::Done, (0, 1, 0)),
        (Classification::Ignored, Outcome::Done, (0, 0, 0)),
        (Classification::Refused, Outcome::Unknown, (0, 1, 1)),
    ] {
        let pipeline = observed(model()).build().unwrap();
        let call = pipeline
            .call_builder()
            .classify(|result: &Result<Items, _>| match result {
                Ok(_) => Classification::Success,
                Err(_) => classification,
            });

        let mut stream = call
            .call_stream(|| ready(Ok(script(&[Fail]))))
            .await
            .unwrap();
        assert_eq!(
            stream.next().await,
            Some(Err(CallError::Inner("broken", outcome, None)))
        );
        assert_eq!(counts(&pipeline), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn dropped_stream_is_a_success_unless_its_reader_gave_up_on_the_first_item() {
    for (steps, polls, on_cancel, expected) in [
        (&[Stall][..], 0, OnCancel::Failure, (0, 1, 0)),
        (&[Item(0), Stall], 2, OnCancel::Failure, (0, 1, 0)),
        (&[Stall], 1, OnCancel::Ignore, (0, 0, 0)),
    ] {
        let pipeline = model()
            .circuit_breaker(counting_breaker().on_cancel(on_cancel))
            .bulkhead(BulkheadConfig::max_concurrent_calls(1));
        let pipeline = pipeline.build().unwrap();
        let mut stream = open(&pipeline, steps).await;
        for _ in 0..polls {
            stream.next().now_or_never();
        }

        drop(stream);
        assert_eq!(counts(&pipeline), expected, "{steps:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn latency_ends_at_the_first_item_and_excludes_the_reader() {
    for (first, state, limit) in [
        (10, BreakerState::Closed, 20),
        (200, BreakerState::Open, 18),
    ] {
        let breaker = CircuitBreakerConfig::failure_rate(1.0).window(Window::Calls(20));
        let pipeline = model()
            .circuit_breaker(breaker.slow_calls(ms(100), 0.5))
            .adaptive_concurrency(AdaptiveLimiterConfig::aimd().latency_threshold(ms(100)));
        let pipeline = pipeline.build().unwrap();

        for _ in 0..20 {
            let mut stream = open(&pipeline, &[Item(first), Item(1_000)]).await;
            advance(ms(1_000)).await;
            read(&mut stream, ms(1_000)).await;
        }

        let snapshot = pipeline.snapshot();
        assert_eq!(snapshot.breaker.unwrap().state, state);
        assert_eq!(snapshot.adaptive_limit.unwrap().max(18), limit);
    }
}

#[tokio::test(start_paused = true)]
async fn hedge_delay_does_not_depend_on_the_length_of_streams() {
    let pipeline = model().hedge(HedgeConfig::quantile(0.9)).idempotent();
    let pipeline = pipeline.build().unwrap();
    while pipeline.snapshot().hedge_delay.is_none() {
        read(&mut open(&pipeline, &[Item(1_000)]).await, ms(1)).await;
    }

    assert_eq!(pipeline.snapshot().hedge_delay, Some(ms(1)));
}

#[tokio::test(start_paused = true)]
async fn progressing_streams_are_not_throttled() {
    let pipeline = model().throttle(ThrottleConfig::default()).seed(1);
    let pipeline = pipeline.build().unwrap();
    let mut streams = Vec::new();
    for _ in 0..100 {
        let mut stream = open(&pipeline, &[Item(0), Stall]).await;
        stream.next().await;
        streams.push(stream);
    }

    // By now, a throttle counts a call without a result as hanging.
    advance(ms(60_000)).await;
    assert_eq!(pipeline.snapshot().throttle_rejection_ratio, Some(0.0));
}

#[tokio::test(start_paused = true)]
async fn trial_stream_closes_the_breaker_at_its_first_item_and_still_reports_a_failure() {
    let pipeline = with_breaker();
    let state = || pipeline.breaker().unwrap().state();
    fail(&pipeline, 2).await;
    advance(ms(1_000)).await;

    let mut stream = open(&pipeline, &[Item(0), Fail]).await;
    assert_eq!(state(), BreakerState::HalfOpen);
    stream.next().await;
    assert_eq!(state(), BreakerState::Closed);

    stream.next().await;
    fail(&pipeline, 1).await;
    assert_eq!(state(), BreakerState::Open);
}

#[tokio::test(start_paused = true)]
async fn stream_returns_its_permit_to_the_policies_that_it_started_with() {
    let pipeline = Pipeline::new_reloadable(observed(model())).unwrap();
    let bulkhead = pipeline.bulkhead().unwrap();
    let stream = open(&pipeline, &[Stall]).await;
    pipeline.reconfigure(&model()).unwrap();
    assert_eq!(bulkhead.occupancy().in_use, 1);

    drop(stream);
    assert_eq!(bulkhead.occupancy().in_use, 0);
}

#[tokio::test(start_paused = true)]
async fn open_stream_keeps_its_key_and_can_move_to_a_task() {
    let hosts = KeyedPipeline::<u32>::new(observed(model()), 1).unwrap();
    let pipeline = hosts.get(&1);
    let prompt = [Item(10)];
    let stream = tokio::spawn(async move {
        let stream = pipeline.call_stream(|| async { Ok(script(&prompt)) });
        stream.await
    });
    let stream = stream.await.unwrap().unwrap();
    assert!(!is_admitted(&hosts.get(&2)).await);

    drop(stream);
    assert!(is_admitted(&hosts.get(&2)).await);
}

#[tokio::test(start_paused = true)]
async fn rule_of_the_pipeline_classifies_the_error_of_a_stream() {
    let builder = observed(model()).fails_when(|error: &&str| *error != "broken");
    let pipeline = builder.build().unwrap();

    let items: Vec<_> = open(&pipeline, &[Item(0), Fail]).await.collect().await;
    assert_eq!(
        items,
        [Ok(7), Err(CallError::Inner("broken", Outcome::Done, None))]
    );
    assert_eq!(counts(&pipeline), (0, 1, 0));
}

#[tokio::test(start_paused = true)]
async fn awaited_item_that_arrives_with_the_timeout_is_a_failure() {
    for steps in [&[Item(100)][..], &[Item(0), Item(100)]] {
        let pipeline = observed(model().timeout(ms(100))).build().unwrap();
        let mut stream = open(&pipeline, steps).await;

        let timeout = Some(RejectReason::Timeout(ms(100)));
        assert_eq!(read(&mut stream, ms(0)).await, (steps.len() - 1, timeout));
        assert_eq!(counts(&pipeline), (0, 1, 1), "{steps:?}");
    }
}
