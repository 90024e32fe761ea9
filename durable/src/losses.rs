//! [`Losses`]: which work a restore may have lost the record of.

use std::time::Duration;

use greenroom_protocols::sharding::Sharding;
use greenroom_protocols_core::sharding::{Pause, PauseReason};

use crate::wall_time::WallTime;

/// How far the clock of the node that ends the pause after a restore may be behind.
const MAX_CLOCK_DIFFERENCE: Duration = Duration::from_secs(60);

/// What a node knows about the last restore. It knows nothing until it has had a lease.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Losses(pub(crate) Option<Pause>);

impl Losses {
    pub(crate) fn of(sharding: &Sharding) -> Self {
        Self(sharding.granted_pause())
    }

    /// Returns whether a lost cluster may have done work that could begin at `earliest`.
    pub(crate) fn may_include(self, earliest: WallTime) -> bool {
        self.0
            .is_none_or(|pause| pause.may_have_been_lost(earliest.as_millis()))
    }

    /// Returns the earliest time of work that begins `now`. Work from the pause after a restore
    /// must stay in doubt, whichever node's clock records the end of that pause.
    pub(crate) fn earliest_time(self, now: WallTime) -> WallTime {
        match self.0.and_then(|pause| pause.reason) {
            Some(PauseReason::Restore) => now - MAX_CLOCK_DIFFERENCE,
            Some(PauseReason::Operator) | None => now,
        }
    }
}
