//! [`LatencyWindow`]: exact quantiles over the latencies of recent calls.

use std::time::Duration;

use crate::ratio;

/// Number of latency samples kept: enough to leave 5 above the 0.99 quantile, and few enough to
/// follow a change within a few hundred calls.
pub(super) const WINDOW_SIZE: usize = 512;

/// Minimum number of samples for a meaningful quantile.
pub(super) const MIN_SAMPLES: usize = 20;

/// A sliding window of latencies, stored both in arrival order and sorted.
///
/// It is exact and bounded: a new sample replaces the oldest, which moves at most a few kilobytes.
/// A quantile sketch would be smaller, but would need another way to expire samples. It allocates
/// only on construction.
#[derive(Debug, Clone)]
pub(super) struct LatencyWindow {
    /// The latency samples in nanoseconds, as a ring buffer in arrival order.
    recent: Vec<u64>,
    sorted: Vec<u64>,
    /// Index of the oldest sample in `recent`, once the buffer is full.
    oldest: usize,
}

impl LatencyWindow {
    pub(super) fn new() -> Self {
        Self {
            recent: Vec::with_capacity(WINDOW_SIZE),
            sorted: Vec::with_capacity(WINDOW_SIZE),
            oldest: 0,
        }
    }

    pub(super) fn record(&mut self, latency: Duration) {
        let latency = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX);
        if self.recent.len() < WINDOW_SIZE {
            self.recent.push(latency);
        } else {
            let evicted = std::mem::replace(&mut self.recent[self.oldest], latency);
            self.oldest = (self.oldest + 1) % WINDOW_SIZE;
            let index = self.sorted.partition_point(|other| *other < evicted);
            self.sorted.remove(index);
        }

        let index = self.sorted.partition_point(|other| *other < latency);
        self.sorted.insert(index, latency);
        debug_assert_eq!(
            self.recent.len(),
            self.sorted.len(),
            "both buffers must hold the same samples"
        );
    }

    /// Returns the latency at `quantile`, which must be strictly between 0 and 1. Returns `None` if
    /// there are fewer than 20 samples, or too few for one to lie above the quantile.
    pub(super) fn quantile(&self, quantile: f64) -> Option<Duration> {
        let samples = self.sorted.len();
        let rank = (ratio::ceil_of(quantile, samples as f64) as usize).max(1);
        if samples < MIN_SAMPLES || rank >= samples {
            return None;
        }

        Some(Duration::from_nanos(self.sorted[rank - 1]))
    }
}
