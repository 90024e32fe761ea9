//! [`Autoscale`]: how a pool changes its size by itself, and the machine that decides it.

use std::time::Duration;

use thiserror::Error;

/// How a pool grows and shrinks by itself, by how full the mailboxes of its workers are; see
/// [`SpawnPool::elastic`](super::SpawnPool::elastic).
///
/// At each look, the mean fill of all workers is compared with two marks. Above the high one the
/// pool grows by half, and by one at least: too few workers cost their senders at once. Below the
/// low one for several looks in a row it loses one worker: too many cost little. In between it
/// stays as it is, so a load that is steady leaves the size alone.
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

/// An elastic pool that can't work; nothing was spawned.
#[derive(Debug, Clone, Copy, PartialEq, Error)]
#[non_exhaustive]
pub enum AutoscaleError {
    /// A pool has at least one worker, and no more at least than at most.
    #[error("a pool can't have at least {min} and at most {max} workers")]
    InvalidBounds {
        /// The fewest workers.
        min: usize,
        /// The most.
        max: usize,
    },
    /// The pool does not begin within its bounds. Spawn it with as many workers as it may have.
    #[error("a pool of {workers} workers is not between {min} and {max}")]
    InitialOutOfBounds {
        /// With how many it was to begin.
        workers: usize,
        /// The fewest.
        min: usize,
        /// The most.
        max: usize,
    },
    /// The marks are no parts of a mailbox, or the low one is over half the high one: a pool of two
    /// that lost one could grow at once again.
    #[error("marks of {low} and {high}: the low one is at most half the high one, which is over 0")]
    InvalidWatermarks {
        /// Where it shrinks.
        low: f64,
        /// Where it grows.
        high: f64,
    },
    /// It would never look, or shrink without having looked. Give it a millisecond, and one look.
    #[error("an elastic pool looks every millisecond at most, and shrinks after a look at least")]
    ZeroIntervalOrSamples,
}

impl Autoscale {
    /// Between so many workers and so many. It looks once a second, grows where a quarter of its
    /// mailboxes is full, and shrinks after ten looks at which less than a twentieth was.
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

    /// Sets the mean fill of the mailboxes, from 0 to 1, below which it shrinks and above which it
    /// grows: 0.05 and 0.25 unless set, so that it grows long before senders have to wait.
    #[must_use]
    pub const fn watermarks(mut self, low: f64, high: f64) -> Self {
        (self.low_watermark, self.high_watermark) = (low, high);
        self
    }

    /// Sets how often it looks: once a second unless set, which costs nothing to speak of.
    #[must_use]
    pub const fn interval(mut self, interval: Duration) -> Self {
        self.interval = interval;
        self
    }

    /// Sets after how many looks below the low mark, one after the other, it loses a worker: ten
    /// unless set, so that pauses of some seconds change nothing.
    #[must_use]
    pub const fn scale_down_after(mut self, samples: u32) -> Self {
        self.scale_down_after = samples;
        self
    }

    /// Says whether these settings make sense.
    ///
    /// # Errors
    ///
    /// An [`AutoscaleError`] that names what does not.
    pub fn validate(&self) -> Result<(), AutoscaleError> {
        let &Self {
            min,
            max,
            low_watermark: low,
            high_watermark: high,
            interval: every,
            scale_down_after: patience,
        } = self;
        if min == 0 || min > max {
            return Err(AutoscaleError::InvalidBounds { min, max });
        }
        let watermarks_valid = low >= 0.0 && high > 0.0 && high <= 1.0 && low <= high / 2.0;
        if !watermarks_valid {
            return Err(AutoscaleError::InvalidWatermarks { low, high });
        }
        if every < Duration::from_millis(1) || patience == 0 {
            return Err(AutoscaleError::ZeroIntervalOrSamples);
        }
        Ok(())
    }

    pub(super) fn validate_initial_size(&self, workers: usize) -> Result<(), AutoscaleError> {
        self.validate()?;
        let &Self { min, max, .. } = self;
        if (min..=max).contains(&workers) {
            return Ok(());
        }
        Err(AutoscaleError::InitialOutOfBounds { workers, min, max })
    }

    pub(super) const fn sample_interval(&self) -> Duration {
        self.interval
    }
}

/// Decides about the size, look by look: a pure machine.
#[derive(Debug)]
pub(super) struct Autoscaler {
    config: Autoscale,
    /// Looks below the low mark, one after the other.
    idle_samples: u32,
}

impl Autoscaler {
    pub(super) const fn new(config: Autoscale) -> Self {
        Self {
            config,
            idle_samples: 0,
        }
    }

    /// How many workers there should be, of whom so many are so full in the mean.
    pub(super) fn next_size(&mut self, workers: usize, utilization: f64) -> usize {
        let Autoscale {
            min,
            max,
            low_watermark: low,
            high_watermark: high,
            scale_down_after: patience,
            ..
        } = self.config;
        let is_idle = utilization < low;
        self.idle_samples = if is_idle { self.idle_samples + 1 } else { 0 };
        let desired = if utilization > high {
            workers.saturating_add((workers / 2).max(1))
        } else if self.idle_samples >= patience {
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
        config.validate().expect("they work");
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
        let validate = |config: Autoscale| config.validate().err();
        let new_config = Autoscale::new;
        let bounds = |min, max| Some(AutoscaleError::InvalidBounds { min, max });
        assert_eq!(validate(new_config(0, 4)), bounds(0, 4));
        assert_eq!(validate(new_config(5, 4)), bounds(5, 4));
        for (low, high) in [
            (0.3, 0.5),
            (-0.1, 0.5),
            (0.1, 1.1),
            (0.0, 0.0),
            (f64::NAN, 0.5),
        ] {
            let error = validate(new_config(1, 4).watermarks(low, high));
            assert!(
                matches!(error, Some(AutoscaleError::InvalidWatermarks { .. })),
                "{low} {high}"
            );
        }
        let zero_error = Some(AutoscaleError::ZeroIntervalOrSamples);
        assert_eq!(
            validate(new_config(1, 4).interval(Duration::ZERO)),
            zero_error
        );
        assert_eq!(validate(new_config(1, 4).scale_down_after(0)), zero_error);
        assert_eq!(validate(new_config(1, 1)), None);
        let out_of_bounds = new_config(2, 4).validate_initial_size(5);
        assert!(matches!(
            out_of_bounds,
            Err(AutoscaleError::InitialOutOfBounds { workers: 5, .. })
        ));
    }

    proptest! {
        /// As many messages wait all the time: however they are shared out, the size settles.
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
