//! Measures the throughput and latency of an operation under concurrent load.

use std::time::Duration;

use futures::future::try_join_all;
use hdrhistogram::Histogram;

use crate::{BoxError, clock};

/// The result of one round of a case.
#[derive(Debug, Clone, Copy)]
pub struct Summary {
    /// Throughput in operations per second.
    pub ops_per_sec: f64,
    /// Median latency of a call, in milliseconds.
    pub p50_ms: f64,
    /// 99th-percentile latency of a call, in milliseconds.
    pub p99_ms: f64,
}

/// Runs `operation` in a loop on `tasks` concurrent tasks for `duration`, at least once per task.
///
/// `operation` receives a clone of `state`, the task's index and the task's iteration number. Each
/// call counts as `ops_per_call` operations in the throughput.
///
/// # Errors
///
/// Fails if any call of `operation` fails or panics.
pub async fn measure<T, F>(
    tasks: usize,
    duration: Duration,
    ops_per_call: u64,
    state: T,
    operation: impl Fn(T, usize, u64) -> F + Clone + Send + 'static,
) -> Result<Summary, BoxError>
where
    T: Clone + Send + 'static,
    F: Future<Output = Result<(), BoxError>> + Send,
{
    let started = clock::now();
    let workers = (0..tasks).map(|task| {
        let state = state.clone();
        let operation = operation.clone();
        let worker = async move {
            let mut latencies = Histogram::<u64>::new(3)?;
            while started.elapsed() < duration || latencies.is_empty() {
                let call_started = clock::now();
                operation(state.clone(), task, latencies.len()).await?;
                latencies.record(call_started.elapsed().as_nanos() as u64)?;
            }

            Ok::<_, BoxError>(latencies)
        };

        async move { tokio::spawn(worker).await? }
    });

    let mut latencies = Histogram::<u64>::new(3)?;
    for task_latencies in try_join_all(workers).await? {
        latencies.add(task_latencies)?;
    }

    let elapsed_secs = started.elapsed().as_secs_f64();
    let quantile_ms = |quantile| latencies.value_at_quantile(quantile) as f64 / 1e6;
    Ok(Summary {
        ops_per_sec: (latencies.len() * ops_per_call) as f64 / elapsed_secs,
        p50_ms: quantile_ms(0.5),
        p99_ms: quantile_ms(0.99),
    })
}

impl Summary {
    /// Returns the median of each field over `rounds`.
    pub(super) fn median(rounds: &[Self]) -> Self {
        let median = |field: fn(&Self) -> f64| {
            let mut values: Vec<_> = rounds.iter().map(field).collect();
            values.sort_by(f64::total_cmp);
            values[values.len() / 2]
        };

        Self {
            ops_per_sec: median(|summary| summary.ops_per_sec),
            p50_ms: median(|summary| summary.p50_ms),
            p99_ms: median(|summary| summary.p99_ms),
        }
    }
}
