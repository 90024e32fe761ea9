//! [`Chaos`]: how many calls fail or are late on purpose, as a value.

use std::ops::RangeInclusive;
use std::time::Duration;

/// How many calls fail, or are late, on purpose: plain data. Unless set, none.
///
/// Building one cannot fail. Whoever takes one from a user calls [`check`](Self::check) and reports
/// its error; one that was not checked still never panics.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_resilience::ChaosConfig;
///
/// let ms = Duration::from_millis;
/// let chaos = ChaosConfig::new()
///     .refused_rate(0.05)
///     .unknown_rate(0.01)
///     .latency(0.1, ms(200)..=ms(900));
/// chaos.validate()?;
/// # Ok::<(), greenroom_resilience::chaos::ChaosConfigError>(())
/// ```
#[derive(Debug, Clone, PartialEq)]
#[must_use = "chaos does nothing until a call is made through it"]
pub struct ChaosConfig {
    pub(super) refused_rate: f64,
    pub(super) unknown_rate: f64,
    pub(super) latency_rate: f64,
    pub(super) latency: RangeInclusive<Duration>,
}

impl ChaosConfig {
    /// Nothing happens yet.
    pub const fn new() -> Self {
        Self {
            refused_rate: 0.0,
            unknown_rate: 0.0,
            latency_rate: 0.0,
            latency: Duration::ZERO..=Duration::ZERO,
        }
    }

    /// Sets the share of calls, from 0 to 1, that fail as if the service had
    /// [refused](crate::Outcome::Refused) them.
    pub const fn refused_rate(mut self, rate: f64) -> Self {
        self.refused_rate = rate;
        self
    }

    /// Sets the share of calls, from 0 to 1, that fail as if the connection had broken: of
    /// [unknown](crate::Outcome::Unknown) outcome, although nothing was called. No call fails both
    /// ways, so that the two shares are at most 1 together.
    pub const fn unknown_rate(mut self, rate: f64) -> Self {
        self.unknown_rate = rate;
        self
    }

    /// Sets the share of calls, from 0 to 1, that are late, and by how much: anything in the range
    /// alike. What fails may be late too.
    pub const fn latency(mut self, rate: f64, range: RangeInclusive<Duration>) -> Self {
        self.latency_rate = rate;
        self.latency = range;
        self
    }
}

impl Default for ChaosConfig {
    fn default() -> Self {
        Self::new()
    }
}
