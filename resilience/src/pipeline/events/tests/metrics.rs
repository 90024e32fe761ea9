//! Tests for the names, labels and values of the documented metrics.

use ::metrics::with_local_recorder;
use metrics_util::debugging::{DebugValue, DebuggingRecorder};
use tokio::time::advance;

use super::*;
use crate::adaptive::AdaptiveLimiterConfig;
use crate::breaker::{BreakerState, ManualControl};
use crate::bulkhead::BulkheadConfig;
use crate::hedge::HedgeConfig;
use crate::pipeline::KeyedPipeline;
use crate::rate_limit::RateLimiterConfig;
use crate::registry::Registry;
use crate::retry::RetryConfig;
use crate::shed::LoadShedderConfig;
use crate::throttle::ThrottleConfig;

/// Runs a report and returns each series as `name{label=value,..}`, omitting the `pipeline` label.
fn collect_metrics(pipeline: &Pipeline) -> Vec<(String, f64)> {
    collect(|| pipeline.report_metrics())
}

fn collect(report: impl FnOnce()) -> Vec<(String, f64)> {
    let recorder = DebuggingRecorder::new();
    with_local_recorder(&recorder, report);

    let snapshot = recorder.snapshotter().snapshot().into_vec();
    let mut series: Vec<_> = snapshot
        .into_iter()
        .map(|(key, _, _, value)| {
            let key = key.key();
            let labels = key
                .labels()
                .map(|label| format!("{}={}", label.key(), label.value()));
            let labels: Vec<_> = labels.collect();
            assert!(labels.contains(&"pipeline=shop".to_owned()));

            let others: Vec<_> = labels
                .iter()
                .filter(|label| *label != "pipeline=shop")
                .cloned()
                .collect();

            let value = match value {
                DebugValue::Counter(count) => count as f64,
                DebugValue::Gauge(value) => value.into_inner(),
                DebugValue::Histogram(_) => panic!("pipelines report no histograms"),
            };
            (format!("{}{{{}}}", key.name(), others.join(",")), value)
        })
        .collect();

    series.sort_by(|a, b| a.0.cmp(&b.0));
    series
}

/// Returns the breaker states whose gauge is 1.
fn reported_states(pipeline: &Pipeline) -> Vec<String> {
    let state = collect_metrics(pipeline)
        .into_iter()
        .filter_map(|(name, value)| {
            let state = name.strip_prefix("greenroom_breaker_state{state=")?;
            (value == 1.0).then(|| state.trim_end_matches('}').to_owned())
        });
    state.collect()
}

#[tokio::test(start_paused = true)]
async fn breaker_state_gauge_reports_exactly_one_state() {
    let shop = build(builder().circuit_breaker(sensitive_breaker()));
    assert_eq!(reported_states(&shop), ["closed"]);

    for _ in 0..2 {
        assert!(fail(&shop).await.is_err());
    }

    assert_eq!(reported_states(&shop), ["open"]);
    advance(ms(1_000)).await;
    let mut trial = Box::pin(shop.call(std::future::pending::<Result<u32, &str>>));
    assert!(futures::poll!(&mut trial).is_pending());
    assert_eq!(reported_states(&shop), ["half-open"]);

    drop(trial);
    assert!(succeed(&shop).await.is_ok());
    assert_eq!(reported_states(&shop), ["closed"]);

    let breaker = shop.breaker().expect("the policy is configured");
    let forced = [
        (ManualControl::ForceOpen, BreakerState::ForcedOpen),
        (ManualControl::MetricsOnly, BreakerState::MetricsOnly),
        (ManualControl::Disable, BreakerState::Disabled),
        (ManualControl::Automatic, BreakerState::Closed),
    ];

    for (control, state) in forced {
        breaker.set_control(control);
        assert_eq!(reported_states(&shop), [state.to_string()]);
    }
}

#[tokio::test(start_paused = true)]
async fn events_and_calls_are_counted_from_first_report() {
    let shop = build(builder().circuit_breaker(sensitive_breaker()));
    let read_counters = || -> Vec<_> {
        let series = collect_metrics(&shop).into_iter();
        let counters = series.filter(|(name, _)| name.starts_with("greenroom_pipeline"));
        counters.collect()
    };
    assert!(succeed(&shop).await.is_ok());
    assert!(read_counters().iter().all(|(_, count)| *count == 0.0));
    assert!(succeed(&shop).await.is_ok());

    for _ in 0..5 {
        assert!(fail(&shop).await.is_err());
    }

    let expected = [
        ("greenroom_pipeline_calls_total{result=failed}", 2.0),
        ("greenroom_pipeline_calls_total{result=rejected}", 3.0),
        ("greenroom_pipeline_calls_total{result=succeeded}", 1.0),
        (
            "greenroom_pipeline_events_total{policy=circuit_breaker,event=opened}",
            1.0,
        ),
        (
            "greenroom_pipeline_events_total{policy=circuit_breaker,event=rejected}",
            3.0,
        ),
    ];
    assert_eq!(
        read_counters(),
        expected.map(|(name, count)| (name.to_owned(), count))
    );
}

#[tokio::test(start_paused = true)]
async fn gauges_report_current_policy_state() {
    let shop = build(
        builder()
            .retry(RetryConfig::constant(ms(10)))
            .throttle(ThrottleConfig::default())
            .rate_limit(RateLimiterConfig::per_second(10))
            .bulkhead(
                BulkheadConfig::max_concurrent_calls(8)
                    .max_queued(4)
                    .max_wait(ms(10)),
            )
            .load_shed(LoadShedderConfig::in_flight(4))
            .adaptive_concurrency(AdaptiveLimiterConfig::vegas().initial_limit(30))
            .hedge(HedgeConfig::delay(ms(250))),
    );

    let mut call = Box::pin(shop.call(std::future::pending::<Result<u32, &str>>));
    assert!(futures::poll!(&mut call).is_pending());

    let gauges = collect_metrics(&shop).into_iter();
    let gauges: Vec<_> = gauges
        .filter(|(name, _)| !name.contains("pipeline"))
        .collect();

    let expected = [
        ("greenroom_adaptive_in_flight{}", 1.0),
        ("greenroom_adaptive_limit{}", 30.0),
        ("greenroom_bulkhead_in_use{}", 1.0),
        ("greenroom_bulkhead_max_concurrent_calls{}", 8.0),
        ("greenroom_bulkhead_queued{}", 0.0),
        ("greenroom_hedge_delay_seconds{}", 0.25),
        ("greenroom_load_shed_utilization{}", 0.25),
        ("greenroom_rate_limit_permits_available{}", 9.0),
        ("greenroom_retry_budget_available{}", 5.0),
        ("greenroom_throttle_rejection_ratio{}", 0.0),
    ];
    assert_eq!(
        gauges,
        expected.map(|(name, value)| (name.to_owned(), value))
    );
}

#[tokio::test(start_paused = true)]
async fn gauges_of_removed_policy_are_zeroed_once() {
    let registry = Registry::new();
    let breaker = builder().circuit_breaker(sensitive_breaker());
    let shop = registry.insert(breaker).expect("the policies are valid");
    shop.breaker()
        .expect("the policy is configured")
        .set_control(ManualControl::ForceOpen);
    assert_eq!(reported_states(&shop), ["forced open"]);

    let other = builder().bulkhead(BulkheadConfig::max_concurrent_calls(2));
    registry.update(other).expect("the policies are valid");
    let state = ("greenroom_breaker_state{state=forced open}".to_owned(), 0.0);
    assert!(collect_metrics(&shop).contains(&state));
    assert!(
        !collect_metrics(&shop).contains(&state),
        "a removed gauge is zeroed only once"
    );
}

#[tokio::test(start_paused = true)]
async fn call_that_ends_in_a_conflict_is_counted_as_failed() {
    let shop = build(builder().circuit_breaker(sensitive_breaker()));
    collect_metrics(&shop);
    let conflict = |_: &Result<(), ()>| crate::Classification::Conflict;
    let call = shop.call_builder().classify(conflict);
    assert!(call.call(|| async { Err(()) }).await.is_err());

    let failed = "greenroom_pipeline_calls_total{result=failed}".to_owned();
    assert!(
        collect_metrics(&shop)
            .into_iter()
            .any(|series| series == (failed.clone(), 1.0))
    );
}

#[tokio::test(start_paused = true)]
async fn full_keyed_pipeline_counts_rejections() {
    let keyed = KeyedPipeline::<u32>::new(builder(), 1).unwrap();
    collect(|| keyed.report_metrics());
    let _held = keyed.get(&1);
    assert!(succeed(&keyed.get(&2)).await.is_err());

    let name = "greenroom_pipeline_events_total{policy=keyed_pipeline,event=rejected}";
    assert!(collect(|| keyed.report_metrics()).contains(&(name.to_owned(), 1.0)));
}
