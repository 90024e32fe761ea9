//! [`Pause`]: whether the owners of the shards may begin work by themselves.

use serde::{Deserialize, Serialize};

/// Whether timers, tasks and sagas wait for an operator, in the whole cluster.
///
/// It is part of the [`ShardMap`](super::ShardMap), so that a node learns of it with the grant that
/// gives it its shards, before any of that work can begin.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Pause {
    /// `None` while the work runs.
    pub reason: Option<PauseReason>,
    /// When the work was resumed after the last restore, in milliseconds since the Unix epoch.
    /// It is 0 without a restore.
    resumed_at: u64,
}

/// Why work is [paused](Pause).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum PauseReason {
    /// An operator has asked for it.
    Operator,
    /// The cluster was recovered from an old copy, which lacks what has happened since.
    Restore,
}

impl Pause {
    /// Returns whether work may have been done before a restore if it could begin at `time`, in
    /// milliseconds since the Unix epoch.
    #[must_use]
    pub fn may_have_been_lost(self, time: u64) -> bool {
        self.reason == Some(PauseReason::Restore) || time < self.resumed_at
    }

    pub(super) fn resume(&mut self, wall_time: u64) {
        let reason = self.reason.take();
        if reason == Some(PauseReason::Restore) {
            self.resumed_at = self.resumed_at.max(wall_time);
        }
    }

    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}
