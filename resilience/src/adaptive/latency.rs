//! [`Latencies`]: what the latencies of a window say about those of the service.
//!
//! # Design
//!
//! The mean of a few calls says little if latencies vary, and almost nothing if they have a heavy
//! tail. Their logarithms have no such tail, so the geometric mean has a usable standard error.

use std::time::Duration;

/// Shorter latencies count as this, which keeps their logarithms finite.
const RESOLUTION: Duration = Duration::from_micros(1);

/// The sums over the latencies of one window.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Latencies {
    count: u32,
    total: Duration,
    total_log: f64,
    total_squared_log: f64,
}

impl Latencies {
    pub(super) fn add(&mut self, latency: Duration) {
        let log = latency.max(RESOLUTION).as_secs_f64().ln();
        self.count = self.count.saturating_add(1);
        self.total = self.total.saturating_add(latency);
        self.total_log += log;
        self.total_squared_log += log * log;
    }

    pub(super) const fn count(&self) -> u32 {
        self.count
    }

    /// Returns the arithmetic mean, in seconds.
    pub(super) fn mean(&self) -> f64 {
        self.total.as_secs_f64() / f64::from(self.count)
    }

    /// Returns the standard error of the geometric mean, as a fraction of it.
    pub(super) fn relative_error(&self) -> f64 {
        debug_assert!(self.count > 1);
        let count = f64::from(self.count);
        let squared_deviations = self.total_squared_log - self.total_log.powi(2) / count;
        (squared_deviations.max(0.0) / (count - 1.0) / count).sqrt()
    }

    /// Returns the geometric mean in seconds, moved by that number of standard `errors`.
    pub(super) fn typical(&self, errors: f64) -> f64 {
        (self.total_log / f64::from(self.count) + errors * self.relative_error()).exp()
    }
}
