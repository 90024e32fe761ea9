//! Pool autoscaling: the [`Autoscale`] configuration and the state machine that chooses the size.

use std::time::Duration;

use crate::config_error::ConfigError;

/// Configuration for resizing a pool automatically, based on mailbox utilization. See
/// [`SpawnPool::autoscale`](super::SpawnPool::autoscale).
///
/// The pool periodically samples its [utilization](super::Pool::mailbox_utilization) and compares
/// it with two watermarks:
///
/// - Above the high watermark, the pool grows by 50%, and by at least one worker. It grows quickly
///   because too few workers delay senders immediately.
/// - Below the low watermark for several consecutive samples, the pool removes one worker. It
///   shrinks slowly because idle workers are cheap.
/// - Between the watermarks, the size does not change, so it is stable under a steady load.
///
/// ```
/// # use std::time::Duration;
/// # use greenroom::prelude::*;
/// use greenroom::Autoscale;
/// # #[derive(Default)] struct Worker; #[actor] impl Worker { #[message] fn work(&mut self) {} }
/// # async fn demo(system: System) -> Result<(), Box<dyn std::error::Error>> {
/// let pool = system
///     .pool("workers", 2, Worker::default)
///     .mailbox(|m| m.capacity(64))
///     .autoscale(Autoscale::new(2, 16).interval(Duration::from_millis(250)))
///     .await?;
/// # let _ = pool; Ok(()) }
/// ```
#[derive(Debug, Clone, Copy, PartialEq)]
#[doc(alias = "Resizer")]
pub struct Autoscale {
    min: usize,
    max: usize,
    low_watermark: f64,
    high_watermark: f64,
    interval: Duration,
    scale_down_after: u32,
}

impl Autoscale {
    /// Creates a configuration that keeps between `min` and `max` workers, inclusive.
    ///
    /// By default the pool samples once per second, grows above 25% utilization, and shrinks after
    /// 10 consecutive samples below 5%.
    #[must_use]
    pub const fn new(min: usize, max: usize) -> Self {
        Self {
            min,
            max,
            low_watermark: 0.05,
            high_watermark: 0.25,
            interval: Duration::from_secs(1),
            scale_down_after: 10,
        }
    }

    /// Sets the mean mailbox utilization, from 0 to 1, below which the pool shrinks (`low`) and
    /// above which it grows (`high`).
    ///
    /// Default: 0.05 and 0.25, so that the pool grows well before senders have to wait.
    #[must_use]
    pub const fn watermarks(mut self, low: f64, high: f64) -> Self {
        self.low_watermark = low;
        self.high_watermark = high;
        self
    }

    /// Sets the sampling interval. Default: 1 s, at which the cost of sampling is negligible.
    #[must_use]
    pub const fn interval(mut self, interval: Duration) -> Self {
        self.interval = interval;
        self
    }

    /// Sets the number of consecutive samples below the low watermark after which the pool removes
    /// a worker.
    ///
    /// Default: 10, so that a few idle seconds do not shrink the pool.
    #[must_use]
    pub const fn scale_down_after(mut self, samples: u32) -> Self {
        self.scale_down_after = samples;
        self
    }

    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] unless `1 <= min <= max`, `0 <= low <= high / 2`, `0 < high <= 1`,
    /// `interval` is at least 1 ms and `scale_down_after` is at least 1. With a higher `low`, a
    /// pool that shrank from two workers to one could immediately grow again.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let &Self {
            min,
            max,
            low_watermark: low,
            high_watermark: high,
            interval,
            scale_down_after,
        } = self;

        if min == 0 || min > max {
            return Err(ConfigError::new(
                "autoscale.min",
                &format!("must be between 1 and `max` ({max}), but is {min}"),
            ));
        }

        let watermarks_valid = low >= 0.0 && high > 0.0 && high <= 1.0 && low <= high / 2.0;
        if !watermarks_valid {
            return Err(ConfigError::new(
                "autoscale.watermarks",
                &format!(
                    "must satisfy 0 <= `low` <= `high` / 2 and 0 < `high` <= 1, but are {low} \
                     and {high}"
                ),
            ));
        }

        if interval < Duration::from_millis(1) {
            return Err(ConfigError::new(
                "autoscale.interval",
                "must be at least 1 ms",
            ));
        }

        if scale_down_after == 0 {
            return Err(ConfigError::new(
                "autoscale.scale_down_after",
                "must be at least 1",
            ));
        }

        Ok(())
    }

    pub(super) fn validate_initial_size(&self, workers: usize) -> Result<(), ConfigError> {
        self.validate()?;

        let &Self { min, max, .. } = self;
        if (min..=max).contains(&workers) {
            return Ok(());
        }

        Err(ConfigError::new(
            "workers",
            &format!("{workers} is outside the autoscale bounds {min}..={max}"),
        ))
    }

    pub(super) const fn sample_interval(&self) -> Duration {
        self.interval
    }
}

/// A pure state machine that chooses the pool size after each sample.
#[derive(Debug)]
pub(super) struct Autoscaler {
    config: Autoscale,
    /// The number of consecutive samples below the low watermark.
    idle_samples: u32,
}

impl Autoscaler {
    pub(super) const fn new(config: Autoscale) -> Self {
        Self {
            config,
            idle_samples: 0,
        }
    }

    /// Returns the desired pool size, given the current size and the mean mailbox utilization.
    pub(super) fn next_size(&mut self, workers: usize, utilization: f64) -> usize {
        let Autoscale {
            min,
            max,
            low_watermark: low,
            high_watermark: high,
            scale_down_after,
            ..
        } = self.config;

        let is_idle = utilization < low;
        self.idle_samples = if is_idle { self.idle_samples + 1 } else { 0 };

        let desired = if utilization > high {
            workers.saturating_add((workers / 2).max(1))
        } else if self.idle_samples >= scale_down_after {
            self.idle_samples = 0;
            workers.saturating_sub(1)
        } else {
            workers
        };

        desired.clamp(min, max)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn autoscaler(min: usize, max: usize, scale_down_after: u32) -> Autoscaler {
        let config = Autoscale::new(min, max)
            .watermarks(0.1, 0.5)
            .scale_down_after(scale_down_after);
        config.validate().expect("the test config is valid");
        Autoscaler::new(config)
    }

    #[test]
    fn scales_up_by_half_until_the_maximum() {
        let mut scaler = autoscaler(1, 10, 3);
        let mut size = 1;
        let sizes = [2, 3, 4, 6, 9, 10, 10];
        for expected in sizes {
            size = scaler.next_size(size, 0.51);
            assert_eq!(size, expected);
        }
    }

    #[test]
    fn scales_down_by_one_after_consecutive_idle_samples() {
        let mut scaler = autoscaler(2, 10, 3);
        let samples = [0.0, 0.0, 0.2, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0];
        let mut size = 4;
        let sizes: Vec<_> = samples
            .into_iter()
            .map(|utilization| {
                size = scaler.next_size(size, utilization);
                size
            })
            .collect();
        assert_eq!(sizes, [4, 4, 4, 4, 4, 3, 3, 3, 2, 2, 2, 2]);
    }

    #[test]
    fn size_is_unchanged_between_the_watermarks() {
        let mut scaler = autoscaler(1, 10, 1);
        for utilization in [0.1, 0.3, 0.5] {
            assert_eq!(scaler.next_size(5, utilization), 5);
        }
    }

    #[test]
    fn size_is_clamped_to_the_bounds() {
        let mut scaler = autoscaler(2, 4, 3);
        assert_eq!(scaler.next_size(9, 0.3), 4);
        assert_eq!(scaler.next_size(1, 0.3), 2);
    }

    #[test]
    fn invalid_configs_return_specific_errors() {
        let valid = Autoscale::new(1, 4);
        for (config, key) in [
            (Autoscale::new(0, 4), "autoscale.min"),
            (Autoscale::new(5, 4), "autoscale.min"),
            (Autoscale::new(2, 4), "workers"),
            (valid.watermarks(0.3, 0.5), "autoscale.watermarks"),
            (valid.watermarks(-0.1, 0.5), "autoscale.watermarks"),
            (valid.watermarks(0.1, 1.1), "autoscale.watermarks"),
            (valid.watermarks(0.0, 0.0), "autoscale.watermarks"),
            (valid.watermarks(f64::NAN, 0.5), "autoscale.watermarks"),
            (valid.interval(Duration::ZERO), "autoscale.interval"),
            (valid.scale_down_after(0), "autoscale.scale_down_after"),
        ] {
            let error = config.validate_initial_size(1).unwrap_err();
            assert_eq!(error.key(), key, "{config:?}");
        }

        assert_eq!(Autoscale::new(1, 1).validate(), Ok(()));
    }

    proptest! {
        /// The size converges when a constant backlog is spread over the workers.
        #[test]
        fn steady_load_converges_to_a_stable_size(
            queued in 0_u32..2_000,
            start in 1_usize..=40,
        ) {
            let mut scaler = autoscaler(1, 40, 2);
            let utilization = |size: usize| (f64::from(queued) / 100.0 / size as f64).min(1.0);
            let mut size = start;
            for _ in 0..200 {
                size = scaler.next_size(size, utilization(size));
            }
            let settled = size;
            for _ in 0..20 {
                size = scaler.next_size(size, utilization(size));
                prop_assert_eq!(size, settled);
            }
        }
    }
}
