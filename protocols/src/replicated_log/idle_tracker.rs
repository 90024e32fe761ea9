//! [`IdleTracker`]: finds the client sessions that have been idle for long enough to be replaced.
//!
//! # Design
//!
//! A state machine has no clock, and the clocks of nodes are never compared. The session table
//! therefore counts commands, and a node that saw a count a minute ago knows that every session
//! whose last use has a count no higher has been idle since.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The time for which a session is kept after its last use, however full the table is. It exceeds
/// the time for which a client retries a command.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// A command count, and the time at which this node saw it.
#[derive(Debug, Clone, Copy)]
struct Sample {
    seen_at: Instant,
    command_count: u64,
}

impl Sample {
    fn is_due(self) -> bool {
        self.seen_at.elapsed() >= IDLE_TIMEOUT
    }
}

#[derive(Debug, Clone, Copy)]
struct Samples {
    oldest: Sample,
    newest: Sample,
}

/// The oldest and the newest command count that this node has seen and not yet reported.
#[derive(Debug, Default)]
pub(super) struct IdleTracker(Mutex<Option<Samples>>);

impl IdleTracker {
    pub(super) fn observe(&self, command_count: u64) {
        let newest = Sample {
            seen_at: Instant::now(),
            command_count,
        };

        let mut samples = self.0.lock();
        let oldest = samples.map_or(newest, |samples| samples.oldest);
        *samples = Some(Samples { oldest, newest });
    }

    /// Removes and returns the highest count that was seen at least [`IDLE_TIMEOUT`] ago.
    pub(super) fn take_idle(&self) -> Option<u64> {
        let mut samples = self.0.lock();
        let Samples { oldest, newest } = (*samples)?;

        if newest.is_due() {
            *samples = None;
            Some(newest.command_count)
        } else if oldest.is_due() {
            *samples = Some(Samples {
                oldest: newest,
                newest,
            });
            Some(oldest.command_count)
        } else {
            None
        }
    }
}
