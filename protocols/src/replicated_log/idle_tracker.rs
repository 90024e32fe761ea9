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

/// The oldest and the newest command count that this node has seen and not yet reported.
#[derive(Debug, Default)]
pub(super) struct IdleTracker(Mutex<Option<[(Instant, u64); 2]>>);

impl IdleTracker {
    pub(super) fn observe(&self, command_count: u64) {
        let newest = (Instant::now(), command_count);
        self.0.lock().get_or_insert([newest; 2])[1] = newest;
    }

    /// Removes and returns the highest count that was seen at least [`IDLE_TIMEOUT`] ago.
    pub(super) fn take_idle(&self) -> Option<u64> {
        let mut seen = self.0.lock();
        let [oldest, newest] = (*seen)?;
        let is_due = |(seen_at, _): &(Instant, u64)| seen_at.elapsed() >= IDLE_TIMEOUT;
        let (_, count) = [newest, oldest].into_iter().find(is_due)?;
        *seen = (!is_due(&newest)).then_some([newest; 2]);

        Some(count)
    }
}
