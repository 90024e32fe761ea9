//! [`LatencyWindow`]: how long the last calls took, by rank.

use std::time::Duration;

/// How many calls are remembered: enough that 0.99 of them leaves five, few enough that a change
/// shows within some hundreds of calls.
pub(super) const WINDOW_SIZE: usize = 512;

/// The fewest calls of which a share means anything.
pub(super) const MIN_SAMPLES: usize = 20;

/// The latencies of the last calls: once in the order in which they came, once by length.
///
/// Exact, and bounded: a new one takes the place of the oldest, which moves a few kilobytes at
/// most. A sketch would be smaller and would have to forget by other means. Allocates when it is
/// made and never again.
#[derive(Debug, Clone)]
pub(super) struct LatencyWindow {
    /// In nanoseconds, as all here.
    recent: Vec<u64>,
    sorted: Vec<u64>,
    /// Where the oldest is, once all places are taken.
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
        debug_assert_eq!(self.recent.len(), self.sorted.len());
    }

    /// The time within which this share of the calls ended; `None` while there are too few to say:
    /// fewer than 20, or than it takes for one call to be slower. The share is over 0 and below 1.
    pub(super) fn quantile(&self, quantile: f64) -> Option<Duration> {
        let samples = self.sorted.len();
        // A trifle more, for shares whose difference to one is not exact.
        let slower = samples as f64 * (1.0 - quantile) + 1e-6;
        if samples < MIN_SAMPLES || slower < 1.0 {
            return None;
        }
        let rank = (samples - slower as usize).max(1);
        Some(Duration::from_nanos(self.sorted[rank - 1]))
    }
}
