//! [`SpaceAlarm`]: tells all nodes that the disk of a voter is nearly full.
//!
//! # Design
//!
//! The writes of a shard must be applied in order, so only its owner can refuse a commit. Owners
//! learn of the alarm from the responses to their commands. As with the `NOSPACE` alarm of etcd,
//! any voter can raise it. Unlike there, it ends unless it is renewed, so that writes resume
//! without an operator, and also when that voter is lost.

use std::time::Duration;

use greenroom_resilience::logging;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// The time without a renewal after which a node clears the alarm.
pub(super) const ALARM_DURATION: Duration = Duration::from_secs(3);

/// The replicated state of the alarm.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct SpaceAlarm {
    /// The number of changes, including renewals.
    version: u64,
    /// `None` unless the alarm is raised.
    reason: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub(super) enum AlarmChange<'a> {
    Raise(&'a str),
    /// Clears the alarm if it still has this version.
    Clear(u64),
}

impl SpaceAlarm {
    pub(super) fn apply(&mut self, change: &AlarmChange<'_>) {
        self.reason = match *change {
            AlarmChange::Raise(reason) => Some(reason.to_owned()),
            AlarmChange::Clear(version) if version == self.version => None,
            AlarmChange::Clear(_) => return,
        };
        self.version += 1;
    }
}

/// What a node knows of the alarm.
#[derive(Debug, Default)]
pub(super) struct KnownAlarm(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    latest: SpaceAlarm,
    /// Whether a task waits to clear the alarm.
    is_watched: bool,
}

impl KnownAlarm {
    pub(super) fn reason(&self) -> Option<String> {
        self.0.lock().latest.reason.clone()
    }

    /// Takes the `alarm` of a response. Returns whether the caller must now watch it.
    pub(super) fn observe(&self, alarm: SpaceAlarm) -> bool {
        let mut known = self.0.lock();
        if alarm.version > known.latest.version {
            match (&known.latest.reason, &alarm.reason) {
                (None, Some(reason)) => logging::warn!(reason, "refusing to store more data"),
                (Some(_), None) => logging::info!("the disks have room for more data again"),
                _ => {}
            }
            known.latest = alarm;
        }

        let needs_watcher = known.latest.reason.is_some() && !known.is_watched;
        if needs_watcher {
            known.is_watched = true;
        }
        needs_watcher
    }

    /// Returns the version of the alarm, or `None` if it is cleared, which ends the watch.
    pub(super) fn watched_version(&self) -> Option<u64> {
        let mut known = self.0.lock();
        known.is_watched = known.latest.reason.is_some();
        known.is_watched.then_some(known.latest.version)
    }
}
