//! Whether gauges report a breaker's state correctly (F5).

use std::time::Duration;

use futures::FutureExt as _;
use greenroom_resilience::breaker::HalfOpen;
use greenroom_resilience::{CircuitBreakerConfig, Pipeline};
use metrics_util::debugging::{DebugValue, DebuggingRecorder};
use tokio::time::advance;
use tower::{Layer as _, service_fn};
use tower_resilience::circuitbreaker::{CircuitBreakerLayer, CircuitState};

use crate::support::{ServiceDown, call_when_ready, echo};

#[test]
fn tower_resilience_reports_three_states_at_once() {
    let recorder = DebuggingRecorder::new();
    metrics::with_local_recorder(&recorder, || {
        let layer = CircuitBreakerLayer::builder()
            .sliding_window_size(1)
            .minimum_number_of_calls(1)
            .wait_duration_in_open(Duration::ZERO)
            .permitted_calls_in_half_open(1)
            .build()
            .expect("the config is valid");
        let mut breaker = layer.layer(service_fn(echo));
        // The breaker opens, reopens after a failed trial call, and closes after a successful one.
        for response in [Err(ServiceDown), Err(ServiceDown), Ok(1)] {
            let result = call_when_ready(&mut breaker, response).now_or_never();
            assert_eq!(result.expect("the call is ready").is_ok(), response.is_ok());
        }
        assert_eq!(breaker.state_sync(), CircuitState::Closed);
    });
    assert_eq!(
        states(&recorder, "circuitbreaker_state"),
        ["Closed", "HalfOpen", "Open"]
    );
}

#[tokio::test(start_paused = true)]
async fn greenroom_reports_only_the_current_state() {
    let config = CircuitBreakerConfig::consecutive_failures(1)
        .open_duration(Duration::from_secs(5))
        .half_open(HalfOpen::Calls(2));
    let pipeline = Pipeline::builder("shop").circuit_breaker(config).build();
    let pipeline = pipeline.expect("the config is valid");
    let recorder = DebuggingRecorder::new();
    let state_after = async |response: Result<u32, ServiceDown>| {
        let result = pipeline.call(|| async move { response }).await;
        assert_eq!(result.is_ok(), response.is_ok());
        metrics::with_local_recorder(&recorder, || pipeline.report_metrics());
        states(&recorder, "greenroom_breaker_state")
    };
    assert_eq!(state_after(Err(ServiceDown)).await, ["open"]);
    advance(Duration::from_secs(6)).await;
    assert_eq!(state_after(Ok(1)).await, ["half-open"]);
    assert_eq!(state_after(Ok(1)).await, ["closed"]);
}

/// Returns the sorted `state` labels of the series of `gauge` whose value is 1.
fn states(recorder: &DebuggingRecorder, gauge: &str) -> Vec<String> {
    let series = recorder.snapshotter().snapshot().into_vec().into_iter();
    let mut states: Vec<_> = series
        .filter(|(key, ..)| key.key().name() == gauge)
        .filter(|(.., value)| *value == DebugValue::Gauge(1.0.into()))
        .flat_map(|(key, ..)| key.key().labels().cloned().collect::<Vec<_>>())
        .filter(|label| label.key() == "state")
        .map(|label| label.value().to_owned())
        .collect();
    states.sort_unstable();
    states
}
