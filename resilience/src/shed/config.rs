//! [`LoadShedderConfig`], and [`UtilizationSignal`], a utilization supplied by the application.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::codel::CodelConfig;
use super::config_error::LoadShedderConfigError;
use super::shed_probability::Watermarks;

/// The configuration of a [`LoadShedder`](super::LoadShedder): the overload signal and its
/// thresholds.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_resilience::LoadShedderConfig;
/// use greenroom_resilience::shed::{Watermarks, CodelConfig};
///
/// LoadShedderConfig::QueueDelay(CodelConfig::target(Duration::from_millis(20))).validate()?;
/// LoadShedderConfig::in_flight(200).validate()?;
/// LoadShedderConfig::signal(|| 0.3).validate()?;
/// # Ok::<(), greenroom_resilience::shed::LoadShedderConfigError>(())
/// ```
#[derive(Debug, Clone, PartialEq)]
pub enum LoadShedderConfig {
    /// A configuration that sheds calls based on queue delay. In a pipeline, this is the time that
    /// a call waited in an outer bulkhead or rate limiter.
    QueueDelay(CodelConfig),
    /// A configuration that sheds calls based on the number in flight, relative to the given limit.
    InFlight(usize, Watermarks),
    /// A configuration that sheds calls based on a utilization that the application supplies, from
    /// 0 (idle) to 1 (full).
    Signal(UtilizationSignal, Watermarks),
}

impl LoadShedderConfig {
    /// Creates a configuration that sheds by queue delay, with the given `target` and an interval
    /// of 100 ms. See [`CodelConfig::target`].
    #[must_use]
    pub const fn queue_delay(target: Duration) -> Self {
        Self::QueueDelay(CodelConfig::target(target))
    }

    /// Creates a configuration that sheds by the number of calls in flight relative to `limit`,
    /// with the default [`Watermarks`].
    ///
    /// The limit is never exceeded, and less critical calls are shed well below it: `Sheddable`
    /// ones from 50% of `limit`, and `Critical` ones (the default) from 80%.
    #[must_use]
    pub fn in_flight(limit: usize) -> Self {
        Self::InFlight(limit, Watermarks::default())
    }

    /// Creates a configuration that sheds by `signal`, a utilization from 0 (idle) to 1 (full),
    /// with the default [`Watermarks`]. See [`UtilizationSignal`].
    pub fn signal(signal: impl Fn() -> f64 + Send + Sync + 'static) -> Self {
        Self::Signal(UtilizationSignal::new(signal), Watermarks::default())
    }

    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns the first [`LoadShedderConfigError`] that applies.
    pub fn validate(&self) -> Result<(), LoadShedderConfigError> {
        match self {
            Self::QueueDelay(config) => config.validate(),
            Self::InFlight(0, _) => Err(LoadShedderConfigError::ZeroLimit),
            Self::InFlight(_, watermarks) | Self::Signal(_, watermarks) => watermarks.validate(),
        }
    }
}

/// A closure that reports the utilization of a resource, such as a CPU, memory, a connection pool
/// or a mailbox.
///
/// The closure runs on every call, so it must be fast. Ideally it reads an atomic that another task
/// updates.
#[derive(Clone)]
pub struct UtilizationSignal(Arc<dyn Fn() -> f64 + Send + Sync>);

impl UtilizationSignal {
    /// Wraps `signal`, which returns a value from 0 (idle) to 1 (full). NaN sheds no calls.
    pub fn new(signal: impl Fn() -> f64 + Send + Sync + 'static) -> Self {
        Self(Arc::new(signal))
    }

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
