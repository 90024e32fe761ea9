//! [`WallTime`] and [`Now`]: points in time, as they are stored and passed to the state machines.

use std::fmt;
use std::ops::{Add, AddAssign, Sub};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

/// A reading of the wall clock. It is encoded as the milliseconds since the Unix epoch.
///
/// Its arithmetic saturates, because a clock can be set back, and a setting can be `Duration::MAX`.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct WallTime(u64);

/// One instant, by both clocks of a node.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Now {
    /// The time since the type was started on this node. It never falls, and is never stored.
    pub(crate) uptime: Duration,
    pub(crate) wall: WallTime,
}

impl WallTime {
    pub(crate) const EPOCH: Self = Self(0);

    /// The end of the year 9999, which `SystemTime` can represent on every platform.
    pub(crate) const LATEST: Self = Self(253_402_300_799_999);

    pub(crate) const fn from_millis(millis: u64) -> Self {
        Self(millis)
    }

    pub(crate) const fn as_millis(self) -> u64 {
        self.0
    }

    /// Returns the time that has passed since `earlier`, or zero if that is later.
    pub(crate) const fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }

    /// Returns the first time that is later than this one.
    pub(crate) const fn successor(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl fmt::Debug for WallTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Add<Duration> for WallTime {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(millis(duration)))
    }
}

impl AddAssign<Duration> for WallTime {
    fn add_assign(&mut self, duration: Duration) {
        *self = *self + duration;
    }
}

impl Sub<Duration> for WallTime {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(millis(duration)))
    }
}

impl From<SystemTime> for WallTime {
    fn from(time: SystemTime) -> Self {
        Self::EPOCH + time.duration_since(UNIX_EPOCH).unwrap_or_default()
    }
}

impl From<WallTime> for SystemTime {
    fn from(time: WallTime) -> Self {
        UNIX_EPOCH + time.min(WallTime::LATEST).since(WallTime::EPOCH)
    }
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
