//! Reads the system's wall clock, in milliseconds since the Unix epoch.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use greenroom::System;

/// The end of the year 9999, which `SystemTime` can represent on every platform.
pub(super) const MAX_MILLIS: u64 = 253_402_300_799_999;

pub(super) fn now(system: &System) -> u64 {
    unix_millis(system.wall_time()).min(MAX_MILLIS)
}

pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

pub(super) fn unix_millis(time: SystemTime) -> u64 {
    millis(time.duration_since(UNIX_EPOCH).unwrap_or_default())
}

pub(super) fn system_time(unix_millis: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(unix_millis.min(MAX_MILLIS))
}
