//! Tests of when a fallback runs, which error it receives, and how permits are released.

use std::cell::Cell;
use std::future::pending;

use futures::poll;
use tokio::time::{Instant, sleep};

use crate::bulkhead::BulkheadConfig;
use crate::call_effect::Outcome;
use crate::classification::Classification;
use crate::pipeline::{CallError, Pipeline, PipelineBuilder, RejectReason};
use crate::test_support::ms;

type TestResult = Result<u32, &'static str>;
type TestError = CallError<&'static str>;

fn build(builder: PipelineBuilder) -> Pipeline {
    builder.build().expect("valid pipeline")
}

fn builder() -> PipelineBuilder {
    Pipeline::builder("shop")
}

#[tokio::test(start_paused = true)]
async fn failures_and_rejections_fall_back() {
    let pipeline = build(builder().timeout(ms(100)));
    let call_builder = || pipeline.call_builder().fallback_value(9);
    assert_eq!(
        call_builder().call(|| async { TestResult::Ok(7) }).await,
        Ok(7)
    );
    assert_eq!(
        call_builder()
            .call(|| async { TestResult::Err("down") })
            .await,
        Ok(9)
    );
    assert_eq!(call_builder().call(pending::<TestResult>).await, Ok(9));
}

#[tokio::test(start_paused = true)]
async fn fallback_receives_error_and_can_propagate_it() {
    let pipeline = build(builder().timeout(ms(100)));
    let call_builder = || {
        pipeline
            .call_builder()
            .fallback(|failure: TestError| async {
                match failure {
                    CallError::Rejected(rejected, _) => match rejected.reason {
                        RejectReason::Timeout(limit) => Ok(limit.subsec_millis()),
                        _ => Ok(0),
                    },
                    inner @ CallError::Inner(..) => Err(inner),
                }
            })
    };
    assert_eq!(call_builder().call(pending::<TestResult>).await, Ok(100));

    let error = CallError::Inner("down", Outcome::Unknown, None);
    let result = call_builder().call_with(|_| async { TestResult::Err("down") });
    assert_eq!(result.await, Err(error));
}

#[tokio::test(start_paused = true)]
async fn fallback_is_skipped_for_non_failures_and_ok_results() {
    let pipeline = build(builder());
    for classification in [Classification::Success, Classification::Ignored] {
        let call_builder = pipeline
            .call_builder()
            .classify(move |_: &TestResult| classification);
        let result = call_builder.fallback_value(9);
        let result = result.call(|| async { TestResult::Err("not found") }).await;
        assert_eq!(
            result,
            Err(CallError::Inner("not found", Outcome::Done, None))
        );
    }

    let call_builder = pipeline
        .call_builder()
        .classify(|_: &TestResult| Classification::Refused);
    let result = call_builder
        .fallback_value(9)
        .call(|| async { TestResult::Ok(503) });
    assert_eq!(result.await, Ok(503), "`Ok` never triggers the fallback");
}

#[tokio::test(start_paused = true)]
async fn another_pipeline_can_be_the_fallback() {
    let primary = build(builder().timeout(ms(100)));
    let secondary = build(Pipeline::builder("far").timeout(ms(200)));
    let call = async |succeeds: bool| {
        let work = || async move {
            sleep(ms(150)).await;
            if succeeds {
                TestResult::Ok(7)
            } else {
                pending().await
            }
        };

        let call_builder = primary.call_builder().fallback(|_| secondary.call(work));
        call_builder.call(pending::<TestResult>).await
    };

    let started_at = Instant::now();
    assert_eq!(call(true).await, Ok(7));
    assert_eq!(started_at.elapsed(), ms(250), "timeouts are independent");

    let Err(CallError::Rejected(rejected, _)) = call(false).await else {
        panic!("expected both pipelines to time out");
    };

    assert_eq!(rejected.pipeline(), "far");
}

#[tokio::test(start_paused = true)]
async fn permits_are_released_before_fallback_runs() {
    let pipeline = build(builder().bulkhead(BulkheadConfig::max_concurrent_calls(1)));
    let fallback_ran = Cell::new(false);
    let call_builder = pipeline.call_builder().fallback(|_: TestError| {
        fallback_ran.set(true);
        pipeline.call(|| async { TestResult::Ok(7) })
    });
    let result = call_builder
        .call(|| async { TestResult::Err("down") })
        .await;
    assert_eq!(result, Ok(7), "the fallback can reuse the only permit");
    assert!(fallback_ran.get());
}

#[tokio::test(start_paused = true)]
async fn dropping_fallback_releases_its_permits() {
    let pipeline = build(builder().bulkhead(BulkheadConfig::max_concurrent_calls(1)));
    let call_builder = pipeline.call_builder();
    let call_builder = call_builder.fallback(|_: TestError| pipeline.call(pending::<TestResult>));
    let mut call = Box::pin(call_builder.call(|| async { TestResult::Err("down") }));
    assert!(poll!(&mut call).is_pending());

    let full = pipeline.call(|| async { TestResult::Ok(7) }).await;
    assert!(full.is_err(), "the fallback holds the only permit");

    drop(call);
    let free = pipeline.call(|| async { TestResult::Ok(7) }).await;
    assert_eq!(free, Ok(7));
}

#[test]
fn fallback_adds_little_to_future_size() {
    let pipeline = build(builder());
    let work = || async { TestResult::Ok(7) };
    let plain = size_of_val(&pipeline.call_builder().call(work));
    let with_fallback = pipeline.call_builder().fallback_value(9).call(work);
    assert!(size_of_val(&with_fallback) <= plain + 16);
}

#[tokio::test(start_paused = true)]
async fn fallback_emits_event() {
    let pipeline = build(builder());
    let mut events = pipeline.subscribe();

    for result in [TestResult::Ok(7), TestResult::Err("down")] {
        let call_builder = pipeline.call_builder().fallback_value(9);
        let result = call_builder.call(|| async { result }).await;
        assert!(result.is_ok());
    }

    let event = events.try_recv().expect("the failed call emits an event");
    assert_eq!(
        event.to_string(),
        "shop: fallback invoked for a failed call"
    );
    assert!(events.try_recv().is_none());
}

#[tokio::test(start_paused = true)]
async fn fallback_if_refused_runs_only_after_a_call_without_effect() {
    let pipeline = build(builder().timeout(ms(100)));
    let cases = [
        (Classification::Refused, ms(0), true),
        (Classification::Conflict, ms(0), true),
        (Classification::Unknown, ms(0), false),
        (Classification::Success, ms(0), false),
        // The timeout ends this call before it is refused.
        (Classification::Refused, ms(200), false),
    ];

    for (classification, latency, falls_back) in cases {
        let call = pipeline
            .call_builder()
            .classify(|_: &TestResult| classification)
            .fallback_if_refused(|_| async { Ok(9) })
            .call(|| async move {
                sleep(latency).await;
                Err("down")
            });
        let result = call.await;
        assert_eq!(result.is_ok(), falls_back, "{classification:?}: {result:?}");
    }
}
