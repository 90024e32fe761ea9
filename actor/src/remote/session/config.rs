//! [`Settings`]: how long a session waits for what.

use std::time::Duration;

use greenroom_resilience::{Backoff, Jitter};

/// How long a session waits for what.
#[derive(Debug, Clone, PartialEq)]
pub(in crate::remote) struct SessionConfig {
    /// For a connection, and then for the hello of the other side.
    pub(super) handshake_timeout: Duration,
    /// After so long without a frame one is written that says nothing.
    pub(super) heartbeat_interval: Duration,
    /// A connection over which nothing came for so long is given up.
    pub(super) heartbeat_timeout: Duration,
    /// A node without a connection for so long is given up.
    pub(super) down_after: Duration,
    /// A connection over which nothing was said for so long is closed, if the other side wants that
    /// too, and opened again when there is something to say.
    pub(super) idle_timeout: Option<Duration>,
    /// The other side is told what was taken after so long, or after so many parcels.
    pub(super) delayed_ack: (Duration, u64),
    /// For the other side to take what was written, before this one leaves.
    pub(super) leave_timeout: Duration,
    /// With so many bytes written and not taken, senders wait. A connection that is fast enough
    /// never gets there, since each actor has places for 1 MiB.
    pub(in crate::remote) backpressure_threshold: u64,
    /// A node that has not taken so much, answers that it asked for among it, is given up.
    pub(in crate::remote) max_unacked_bytes: u64,
    /// Between attempts to connect.
    pub(super) reconnect_backoff: Backoff,
}

/// The other side has to be heard of at least twice within the time in which silence is the end.
const MIN_HEARTBEATS_PER_TIMEOUT: u32 = 2;

impl Default for SessionConfig {
    fn default() -> Self {
        let secs = Duration::from_secs;
        Self {
            handshake_timeout: secs(5),
            heartbeat_interval: secs(3),
            heartbeat_timeout: secs(8),
            down_after: secs(10),
            idle_timeout: None,
            delayed_ack: (Duration::from_millis(20), 256),
            leave_timeout: secs(5),
            backpressure_threshold: 64 << 20,
            max_unacked_bytes: 512 << 20,
            reconnect_backoff: Backoff::exponential(Duration::from_millis(50)..=secs(2))
                .jitter(Jitter::Equal),
        }
    }
}

impl SessionConfig {
    /// Gives up a node after so long without a connection. Where that is never, connections tell
    /// nobody who is there, and need not be kept for it.
    pub(in crate::remote) fn with_down_after(self, down_after: Duration) -> Self {
        /// Members of a small cluster say something to each other more often than that.
        const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
        /// What a clock can be set ahead by.
        const MAX_DOWN_AFTER: Duration = Duration::from_hours(24 * 365 * 100);
        let down_after = down_after.min(MAX_DOWN_AFTER);
        let idle_timeout = (down_after == MAX_DOWN_AFTER).then_some(IDLE_TIMEOUT);
        Self {
            down_after,
            idle_timeout,
            ..self
        }
    }

    /// What can't work, with both numbers.
    pub(in crate::remote) fn validate(&self) -> Result<(), String> {
        if self.heartbeat_timeout < self.heartbeat_interval * MIN_HEARTBEATS_PER_TIMEOUT {
            let (heartbeat_timeout, heartbeat_interval) =
                (self.heartbeat_timeout, self.heartbeat_interval);
            return Err(format!(
                "silence of {heartbeat_timeout:?} ends connections that idle: with a frame every {heartbeat_interval:?} \
                 it has to be {:?} at least",
                heartbeat_interval * MIN_HEARTBEATS_PER_TIMEOUT
            ));
        }
        if self.down_after.is_zero() {
            return Err("a node would be given up as soon as its connection is lost".to_owned());
        }
        self.reconnect_backoff
            .validate()
            .map_err(|error| error.to_string())
    }
}
