//! Metrics through the `metrics` facade (feature `metrics`).
//!
//! # Design
//!
//! Gauges are read from a snapshot when metrics are reported. A gauge that is updated on each
//! change becomes wrong as soon as one code path omits the update.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use metrics::{counter, describe_counter, describe_gauge, gauge};
use parking_lot::Mutex;

use crate::breaker::BreakerState;
use crate::pipeline::policy_state::Completion;
use crate::pipeline::{KeyedPipeline, Pipeline, PipelineSnapshot};
use crate::registry::Registry;

/// The values of the `result` label, in the order of [`Counters::calls`].
const RESULT_LABELS: [&str; 3] = ["succeeded", "failed", "rejected"];

// Indices into `RESULT_LABELS` and `Counters::calls`.
const SUCCEEDED: usize = 0;
const FAILED: usize = 1;
const REJECTED: usize = 2;

/// The name and help text of each counter.
const COUNTERS: [(&str, &str); 2] = [
    ("greenroom_pipeline_calls_total", "Calls, by result."),
    (
        "greenroom_pipeline_events_total",
        "Events, by policy and name.",
    ),
];

/// The name and help text of each gauge.
const GAUGES: [(&str, &str); 14] = [
    (
        "greenroom_breaker_state",
        "1 for the breaker's current state, and 0 for the others.",
    ),
    (
        "greenroom_breaker_buffered_calls",
        "Calls in the breaker's window.",
    ),
    (
        "greenroom_breaker_failure_rate",
        "Fraction of failed calls in the window.",
    ),
    (
        "greenroom_breaker_slow_call_rate",
        "Fraction of slow calls in the window.",
    ),
    (
        "greenroom_bulkhead_max_concurrent_calls",
        "Total bulkhead permits.",
    ),
    ("greenroom_bulkhead_in_use", "Bulkhead permits in use."),
    (
        "greenroom_bulkhead_queued",
        "Calls queued for a bulkhead permit.",
    ),
    (
        "greenroom_rate_limit_permits_available",
        "Rate limiter permits that are available now.",
    ),
    (
        "greenroom_retry_budget_available",
        "Retries that the budget allows now.",
    ),
    (
        "greenroom_adaptive_limit",
        "The adaptive concurrency limit.",
    ),
    (
        "greenroom_adaptive_in_flight",
        "Calls in flight under the adaptive limit.",
    ),
    (
        "greenroom_load_shed_utilization",
        "The utilization that drives load shedding.",
    ),
    (
        "greenroom_throttle_rejection_ratio",
        "Fraction of calls that the throttle rejects.",
    ),
    (
        "greenroom_hedge_delay_seconds",
        "The delay before a hedged attempt starts.",
    ),
];

/// The counts of a pipeline's calls and events since its metrics were first reported.
#[derive(Debug, Default)]
pub(super) struct Counters {
    calls: [AtomicU64; 3],
    /// Event counts by policy and event name. Both are static strings, so the map has a few dozen
    /// entries at most.
    events: Mutex<BTreeMap<(&'static str, &'static str), u64>>,
    /// The gauges that the previous metrics report set.
    last_gauges: Mutex<Vec<GaugeKey>>,
}

/// The name of a gauge, and its `state` label if it has one.
type GaugeKey = (&'static str, Option<BreakerState>);

impl Counters {
    pub(super) fn record_call(&self, completion: &Completion, attempts: u32) {
        let index = match completion.classification {
            _ if attempts == 0 => REJECTED,
            // An earlier attempt failed, and a policy rejected the retry.
            _ if !completion.attempted => FAILED,
            Some(classification) if classification.is_transient() => FAILED,
            _ => SUCCEEDED,
        };
        self.calls[index].fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn record_event(&self, policy: &'static str, event: &'static str) {
        *self.events.lock().entry((policy, event)).or_default() += 1;
    }
}

impl Pipeline {
    /// Reports this pipeline's counters and gauges to the installed `metrics` recorder. Call it on
    /// each scrape, or every few seconds. See `docs/resilience/events.md` in the repository for
    /// metric names and labels.
    ///
    /// Gauges reflect the state at the time of the report. Counters start at the first report and
    /// include every event after it.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use greenroom_resilience::{BulkheadConfig, Pipeline};
    ///
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let bulkhead = BulkheadConfig::max_concurrent_calls(8);
    /// let shop = Pipeline::builder("shop").bulkhead(bulkhead).build()?;
    /// tokio::spawn(async move {
    ///     let mut interval = tokio::time::interval(Duration::from_secs(5));
    ///     loop {
    ///         interval.tick().await;
    ///         shop.report_metrics();
    ///     }
    /// });
    /// # Ok(()) }
    /// ```
    pub fn report_metrics(&self) {
        describe();

        let event_bus = self.event_bus();
        let counters = event_bus.counters();
        let snapshot = self.snapshot();

        for (result, count) in RESULT_LABELS.iter().zip(&counters.calls) {
            counter!(
                "greenroom_pipeline_calls_total",
                "pipeline" => Arc::clone(&snapshot.pipeline), "result" => *result
            )
            .absolute(count.load(Ordering::Relaxed));
        }

        // Copy the counts first: the recorder is user code and must not run under the lock.
        let events = counters.events.lock().clone();
        for ((policy, event), count) in events {
            counter!(
                "greenroom_pipeline_events_total",
                "pipeline" => Arc::clone(&snapshot.pipeline),
                "policy" => policy, "event" => event
            )
            .absolute(count);
        }

        let gauges = snapshot.gauges();
        let names = gauges.iter().map(|(gauge, _)| *gauge).collect();
        let previous = std::mem::replace(&mut *counters.last_gauges.lock(), names);

        // Zero the gauges of removed policies, which would otherwise keep their last value forever.
        let is_stale = |gauge: &GaugeKey| gauges.iter().all(|(other, _)| other != gauge);
        let stale = previous
            .into_iter()
            .filter(is_stale)
            .map(|gauge| (gauge, 0.0));

        for ((name, state), value) in gauges.iter().copied().chain(stale) {
            let pipeline = Arc::clone(&snapshot.pipeline);
            let gauge = match state {
                Some(state) => gauge!(name, "pipeline" => pipeline, "state" => state.to_string()),
                None => gauge!(name, "pipeline" => pipeline),
            };
            gauge.set(value);
        }
    }
}

/// Gives the help texts to the recorder. Each report does so, because the recorder may be new.
fn describe() {
    for (name, help) in COUNTERS {
        describe_counter!(name, help);
    }
    for (name, help) in GAUGES {
        describe_gauge!(name, help);
    }
}

impl Registry {
    /// Reports the metrics of every pipeline in the registry; see [`Pipeline::report_metrics`].
    pub fn report_metrics(&self) {
        for name in self.names() {
            if let Some(pipeline) = self.get(&name) {
                pipeline.report_metrics();
            }
        }
    }
}

impl<K> KeyedPipeline<K> {
    /// Reports the counters that the pipelines of all keys share, including the calls rejected for
    /// lack of room; see [`Pipeline::report_metrics`]. It reports no gauges.
    pub fn report_metrics(&self) {
        self.rejecting.report_metrics();
    }
}

impl PipelineSnapshot {
    /// Returns the gauge values of the policies that the pipeline has.
    fn gauges(&self) -> Vec<(GaugeKey, f64)> {
        let mut gauges = Vec::new();
        let mut push = |name, value: f64| gauges.push(((name, None), value));

        if let Some(breaker) = &self.breaker {
            let window = breaker.window;
            push("greenroom_breaker_buffered_calls", window.calls.into());
            push("greenroom_breaker_failure_rate", window.failure_rate());
            push("greenroom_breaker_slow_call_rate", window.slow_call_rate());
        }

        if let Some(bulkhead) = &self.bulkhead {
            let max_concurrent = bulkhead.max_concurrent as f64;
            push("greenroom_bulkhead_max_concurrent_calls", max_concurrent);
            push("greenroom_bulkhead_in_use", bulkhead.in_use as f64);
            push("greenroom_bulkhead_queued", bulkhead.queued as f64);
        }

        if let Some((limit, in_flight)) = self.adaptive_limit.zip(self.adaptive_in_flight) {
            push("greenroom_adaptive_limit", limit as f64);
            push("greenroom_adaptive_in_flight", in_flight as f64);
        }

        if let Some(available) = self.rate_limit_permits_available {
            push("greenroom_rate_limit_permits_available", available.into());
        }
        if let Some(available) = self.retry_budget_available {
            push("greenroom_retry_budget_available", available as f64);
        }
        if let Some(utilization) = self.utilization {
            push("greenroom_load_shed_utilization", utilization);
        }
        if let Some(ratio) = self.throttle_rejection_ratio {
            push("greenroom_throttle_rejection_ratio", ratio);
        }
        if let Some(delay) = self.hedge_delay {
            push("greenroom_hedge_delay_seconds", delay.as_secs_f64());
        }

        // Report every state each time, so that the previous state is reset to 0.
        if let Some(breaker) = &self.breaker {
            for state in BreakerState::ALL {
                let value = if state == breaker.state { 1.0 } else { 0.0 };
                gauges.push((("greenroom_breaker_state", Some(state)), value));
            }
        }

        gauges
    }
}
