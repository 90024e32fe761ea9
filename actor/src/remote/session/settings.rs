//! [`Settings`]: how long a session waits for what.

use std::time::Duration;

use greenroom_resilience::{Backoff, Jitter};

/// How long a session waits for what.
#[derive(Debug, Clone, PartialEq)]
pub(in crate::remote) struct Settings {
    /// For a connection, and then for the hello of the other side.
    pub(super) greeting: Duration,
    /// After so long without a frame one is written that says nothing.
    pub(super) idle: Duration,
    /// A connection over which nothing came for so long is given up.
    pub(super) silence: Duration,
    /// A node without a connection for so long is given up.
    pub(super) lost: Duration,
    /// A connection over which nothing was said for so long is closed, if the other side wants that
    /// too, and opened again when there is something to say.
    pub(super) rest: Option<Duration>,
    /// The other side is told what was taken after so long, or after so many parcels.
    pub(super) untold: (Duration, u64),
    /// For the other side to take what was written, before this one leaves.
    pub(super) leaving: Duration,
    /// With so many bytes written and not taken, senders wait. A connection that is fast enough
    /// never gets there, since each actor has places for 1 MiB.
    pub(in crate::remote) behind: u64,
    /// A node that has not taken so much, answers that it asked for among it, is given up.
    pub(in crate::remote) most: u64,
    /// Between attempts to connect.
    pub(super) redial: Backoff,
}

/// The other side has to be heard of at least twice within the time in which silence is the end.
const BEATS: u32 = 2;

impl Default for Settings {
    fn default() -> Self {
        let secs = Duration::from_secs;
        Self {
            greeting: secs(5),
            idle: secs(3),
            silence: secs(8),
            lost: secs(10),
            rest: None,
            untold: (Duration::from_millis(20), 256),
            leaving: secs(5),
            behind: 64 << 20,
            most: 512 << 20,
            redial: Backoff::exponential(Duration::from_millis(50)..=secs(2)).jitter(Jitter::Equal),
        }
    }
}

impl Settings {
    /// Gives up a node after so long without a connection. Where that is never, connections tell
    /// nobody who is there, and need not be kept for it.
    pub(in crate::remote) fn lost_after(self, lost: Duration) -> Self {
        /// Members of a small cluster say something to each other more often than that.
        const REST: Duration = Duration::from_secs(60);
        /// What a clock can be set ahead by.
        const CENTURY: Duration = Duration::from_hours(24 * 365 * 100);
        let lost = lost.min(CENTURY);
        let rest = (lost == CENTURY).then_some(REST);
        Self { lost, rest, ..self }
    }

    /// What can't work, with both numbers.
    pub(in crate::remote) fn check(&self) -> Result<(), String> {
        if self.silence < self.idle * BEATS {
            let (silence, idle) = (self.silence, self.idle);
            return Err(format!(
                "silence of {silence:?} ends connections that idle: with a frame every {idle:?} \
                 it has to be {:?} at least",
                idle * BEATS
            ));
        }
        if self.lost.is_zero() {
            return Err("a node would be given up as soon as its connection is lost".to_owned());
        }
        self.redial.check().map_err(|error| error.to_string())
    }
}
