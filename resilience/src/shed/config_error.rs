//! [`LoadShedderConfigError`]: validation errors of the load shedding configuration.

use std::time::Duration;

use thiserror::Error;

use super::criticality::Criticality;

/// An error returned by [`LoadShedderConfig::validate`](super::LoadShedderConfig::validate).
#[derive(Debug, Clone, Copy, PartialEq, Error)]
#[non_exhaustive]
pub enum LoadShedderConfigError {
    /// The target delay is zero, so every queued call would exceed it.
    #[error("load shedding target delay must be greater than zero")]
    ZeroTarget,
    /// The interval is not longer than the target, so even a brief burst could count as overload.
    /// Use an interval of several times the target.
    #[error("load shedding interval ({interval:?}) must exceed the target delay ({target:?})")]
    IntervalTooShort {
        /// The configured target queue delay, which the interval must exceed.
        target: Duration,
        /// The configured interval, which is invalid because it does not exceed the target delay.
        interval: Duration,
    },
    /// The in-flight limit is 0, so every call would be shed.
    #[error("load shedding in-flight limit must be at least 1")]
    ZeroLimit,
    /// The watermarks of a criticality are invalid. The low watermark must be at least 0. The high
    /// watermark must be finite, greater than 0, and not below the low one.
    #[error(
        "load shedding watermarks for {criticality} calls must be finite, with 0 <= low <= high \
         and high > 0, got {low} to {high}"
    )]
    InvalidWatermarks {
        /// The criticality whose watermarks are invalid.
        criticality: Criticality,
        /// The low watermark of the invalid utilization range that was configured.
        low: f64,
        /// The high watermark of the invalid utilization range that was configured.
        high: f64,
    },
    /// A criticality would be shed before a less critical one. Raise its watermarks, or lower those
    /// of the other.
    #[error(
        "load shedding watermarks for {criticality} calls must not be below those for \
         {less_critical} calls"
    )]
    InvertedWatermarks {
        /// The criticality that would be shed too early.
        criticality: Criticality,
        /// The next lower criticality, whose calls should be shed first.
        less_critical: Criticality,
    },
}
