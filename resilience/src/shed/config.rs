//! [`LoadShed`]: by what calls are shed; and [`Signal`], a utilization that somebody else knows.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::codel::CodelConfig;
use super::error::LoadShedderConfigError;
use super::watermarks::Watermarks;

/// By what calls are shed: plain data, from which a [`LoadShedder`](super::LoadShedder) is made.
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
    /// By how long calls waited: in a pipeline, on the way to this policy, in the queue of a
    /// bulkhead or for their turn at a rate limit outside of it.
    QueueDelay(CodelConfig),
    /// By how many calls are inside, of so many that there can be.
    InFlight(usize, Watermarks),
    /// By a signal of the caller's.
    Signal(UtilizationSignal, Watermarks),
}

impl LoadShedderConfig {
    /// Sheds by how long calls waited, with an interval of 100 ms; see [`QueueTime::target`].
    #[must_use]
    pub const fn queue_delay(target: Duration) -> Self {
        Self::QueueDelay(CodelConfig::target(target))
    }

    /// Sheds by how many calls are inside, of `limit`, with the [default](Marks) marks.
    ///
    /// More never are: of the last ones only critical calls find a place.
    #[must_use]
    pub fn in_flight(limit: usize) -> Self {
        Self::InFlight(limit, Watermarks::default())
    }

    /// Sheds by a signal from 0, idle, to 1, full, with the [default](Marks) marks; see [`Signal`].
    pub fn signal(signal: impl Fn() -> f64 + Send + Sync + 'static) -> Self {
        Self::Signal(UtilizationSignal::new(signal), Watermarks::default())
    }

    /// Says whether these settings make sense.
    ///
    /// # Errors
    ///
    /// The first that applies, of [`LoadShedderConfigError`].
    pub fn validate(&self) -> Result<(), LoadShedderConfigError> {
        match self {
            Self::QueueDelay(config) => config.validate(),
            Self::InFlight(0, _) => Err(LoadShedderConfigError::ZeroLimit),
            Self::InFlight(_, watermarks) | Self::Signal(_, watermarks) => watermarks.validate(),
        }
    }
}

/// A utilization that somebody else knows, as a closure: that of a processor, of memory, of a pool
/// of connections, the fill of a mailbox.
///
/// It is asked at each call, so it has to be quick: an atomic that something else keeps up to date.
#[derive(Clone)]
pub struct UtilizationSignal(Arc<dyn Fn() -> f64 + Send + Sync>);

impl UtilizationSignal {
    /// From 0, idle, to 1, full. What is no number sheds nothing.
    pub fn new(signal: impl Fn() -> f64 + Send + Sync + 'static) -> Self {
        Self(Arc::new(signal))
    }

    pub(super) fn read(&self) -> f64 {
        (self.0)()
    }
}

/// The same closure, not one that gives the same.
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
