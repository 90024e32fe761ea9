//! [`LoadShedderConfig`]: the overload signal of a load shedder, and its thresholds.

use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use super::codel::CodelConfig;
use super::criticality::Criticality;
use super::shed_probability::Watermarks;
use crate::config_error::ConfigError;

/// The configuration of a [`LoadShedder`](super::LoadShedder): the overload signal and its
/// thresholds.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_resilience::{Criticality, LoadShedderConfig};
///
/// LoadShedderConfig::queue_delay(Duration::from_millis(20)).validate()?;
/// LoadShedderConfig::in_flight(200).watermarks(Criticality::Sheddable, 0.2..=0.4).validate()?;
/// LoadShedderConfig::signal(|| 0.3).validate()?;
/// # Ok::<(), greenroom_resilience::ConfigError>(())
/// ```
#[derive(Debug, Clone, PartialEq)]
#[must_use = "a configuration does nothing until it is added to a pipeline"]
pub struct LoadShedderConfig {
    pub(super) signal: OverloadSignal,
    // These are `None` until set, so that `validate` can detect a setting that has no effect.
    interval: Option<Duration>,
    pub(super) watermarks: Option<Watermarks>,
}

/// What a load shedder measures.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum OverloadSignal {
    QueueDelay { target: Duration },
    InFlight { limit: usize },
    Custom(UtilizationSignal),
}

impl LoadShedderConfig {
    /// Creates a configuration that sheds by queue delay, with the given `target`; see
    /// [`CodelConfig`]. In a pipeline, that is the wait in an outer bulkhead or rate limiter.
    pub const fn queue_delay(target: Duration) -> Self {
        Self::new(OverloadSignal::QueueDelay { target })
    }

    /// Creates a configuration that sheds by the number of calls in flight relative to `limit`.
    ///
    /// The limit is never exceeded, and the [`watermarks`](Self::watermarks) shed calls well below
    /// it: by default `Sheddable` ones from 50% of `limit`, and `Critical` ones from 80%.
    pub const fn in_flight(limit: usize) -> Self {
        Self::new(OverloadSignal::InFlight { limit })
    }

    /// Creates a configuration that sheds by `signal`, the utilization of a resource such as a CPU
    /// or a connection pool, from 0 (idle) to 1 (full). NaN sheds no calls.
    ///
    /// The closure runs on every call, so it must be fast. Ideally it reads an atomic that another
    /// task updates.
    pub fn signal(signal: impl Fn() -> f64 + Send + Sync + 'static) -> Self {
        Self::new(OverloadSignal::Custom(UtilizationSignal(Arc::new(signal))))
    }

    const fn new(signal: OverloadSignal) -> Self {
        Self {
            signal,
            interval: None,
            watermarks: None,
        }
    }

    /// Sets how long the queue delay must stay above the target before shedding starts. Valid only
    /// with [`queue_delay`](Self::queue_delay). Default: 100 ms; see [`CodelConfig::interval`].
    pub const fn interval(mut self, interval: Duration) -> Self {
        self.interval = Some(interval);
        self
    }

    /// Sets the low and high utilization thresholds for shedding calls of `criticality`. Not valid
    /// with [`queue_delay`](Self::queue_delay).
    ///
    /// No calls are shed up to the low watermark, all calls are shed from the high watermark, and
    /// the probability rises linearly in between, so that the load does not oscillate. With
    /// watermarks above 1, a signal that is capped at 1 never sheds that criticality. Defaults:
    ///
    /// | criticality | low | high | reason |
    /// | --- | --- | --- | --- |
    /// | sheddable | 0.5 | 0.7 | frees capacity before other calls need it |
    /// | sheddable-plus | 0.6 | 0.8 | |
    /// | critical | 0.8 | 0.95 | reserves capacity for critical-plus calls |
    /// | critical-plus | 0.95 | 1 | |
    pub fn watermarks(mut self, criticality: Criticality, range: RangeInclusive<f64>) -> Self {
        let watermarks = self.watermarks.unwrap_or_default();
        self.watermarks = Some(watermarks.with_range(criticality, range));
        self
    }

    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] if the target or the limit is zero, the interval is not longer
    /// than the target, or a setting does not apply to the signal. Watermarks must be finite, with
    /// `0 <= low <= high` and `high > 0`, and not below those of less critical calls.
    pub fn validate(&self) -> Result<(), ConfigError> {
        match self.signal {
            OverloadSignal::QueueDelay { .. } if self.watermarks.is_some() => {
                Err(ConfigError::new(
                    "load_shed.watermarks",
                    "they do not apply to `queue_delay`; remove them",
                ))
            }
            OverloadSignal::QueueDelay { target } => self.codel(target).validate(),
            OverloadSignal::InFlight { limit: 0 } => Err(ConfigError::new(
                "load_shed.max_in_flight",
                "must be at least 1",
            )),
            _ if self.interval.is_some() => Err(ConfigError::new(
                "load_shed.interval",
                "applies only to `queue_delay`; remove it",
            )),
            _ => self.watermarks.unwrap_or_default().validate(),
        }
    }

    pub(crate) const fn uses_queue_delay(&self) -> bool {
        matches!(self.signal, OverloadSignal::QueueDelay { .. })
    }

    pub(super) fn codel(&self, target: Duration) -> CodelConfig {
        let codel = CodelConfig::target(target);
        codel.interval(self.interval.unwrap_or(codel.interval))
    }
}

/// A closure that reports the utilization of a resource.
#[derive(Clone)]
pub(super) struct UtilizationSignal(Arc<dyn Fn() -> f64 + Send + Sync>);

impl UtilizationSignal {
    pub(super) fn read(&self) -> f64 {
        (self.0)()
    }
}

/// Two signals are equal only if they share the same closure instance.
impl PartialEq for UtilizationSignal {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl fmt::Debug for UtilizationSignal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("UtilizationSignal").finish_non_exhaustive()
    }
}
