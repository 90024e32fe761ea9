//! [`SessionConfig`]: the timeouts and buffer limits of a session.

use std::time::Duration;

use greenroom_resilience::{Backoff, Jitter};

use crate::config_error::ConfigError;

/// The timeouts and buffer limits of a session.
#[derive(Debug, Clone, PartialEq)]
pub(in crate::remote) struct SessionConfig {
    /// How long to wait for a connection, and then for the peer's `Hello`.
    pub(super) handshake_timeout: Duration,
    /// A heartbeat is sent when no frame has been sent for this long.
    pub(super) heartbeat_interval: Duration,
    /// The connection is closed when no frame has been received for this long.
    pub(super) heartbeat_timeout: Duration,
    /// The peer is considered lost after being disconnected for this long.
    pub(super) down_after: Duration,
    /// The same for a peer whose failure the cluster's membership detects.
    pub(super) member_down_after: Duration,
    /// The session is closed if a peer that was marked down has not reconnected after this long.
    /// A replaced node never returns, and would otherwise be dialed for as long as this one runs.
    pub(super) forget_after: Option<Duration>,
    /// The longest time for which an acknowledgment is delayed.
    pub(super) ack_delay: Duration,
    /// The number of received packets that are acknowledged without further delay. Large packets
    /// are acknowledged sooner.
    pub(super) max_pending_acks: u64,
    /// How long a leaving node waits for the next acknowledgment of its remaining packets.
    pub(super) leave_timeout: Duration,
    /// The number of unacknowledged bytes above which senders wait. A fast enough connection never
    /// reaches it, because each actor's window is 1 MiB.
    pub(in crate::remote) backpressure_threshold: u64,
    /// The number of unacknowledged bytes, including replies, above which the session is closed.
    pub(in crate::remote) max_unacked_bytes: u64,
    /// The delay between connection attempts.
    pub(super) reconnect_backoff: Backoff,
}

/// The minimum number of heartbeat intervals that must fit in the heartbeat timeout.
const MIN_HEARTBEATS_PER_TIMEOUT: u32 = 2;

/// The upper limit of `down_after`, which can be added to an instant without overflow.
const MAX_DOWN_AFTER: Duration = Duration::from_hours(24 * 365 * 100);

/// The time without packets after which a connection is closed. It is longer than the interval at
/// which a member probes each of its neighbors.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// What notices that a peer has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::remote) enum FailureDetector {
    /// The session, by the time that it has been without a connection.
    Session,
    /// The membership of a cluster, which marks the peer down.
    Membership,
}

impl Default for SessionConfig {
    fn default() -> Self {
        let secs = Duration::from_secs;
        Self {
            handshake_timeout: secs(5),
            heartbeat_interval: secs(3),
            heartbeat_timeout: secs(8),
            down_after: secs(10),
            member_down_after: MAX_DOWN_AFTER,
            forget_after: Some(secs(600)),
            ack_delay: Duration::from_millis(20),
            max_pending_acks: 256,
            leave_timeout: secs(5),
            backpressure_threshold: 64 << 20,
            max_unacked_bytes: 512 << 20,
            reconnect_backoff: Backoff::exponential(Duration::from_millis(50)..=secs(2))
                .jitter(Jitter::Equal),
        }
    }
}

impl SessionConfig {
    /// Sets `down_after`, how long a peer may be disconnected before it is considered lost, whether
    /// or not it is a member.
    pub(in crate::remote) fn with_down_after(self, down_after: Duration) -> Self {
        let down_after = down_after.min(MAX_DOWN_AFTER);
        Self {
            down_after,
            member_down_after: down_after,
            ..self
        }
    }

    pub(super) const fn down_after(&self, detector: FailureDetector) -> Duration {
        match detector {
            FailureDetector::Session => self.down_after,
            FailureDetector::Membership => self.member_down_after,
        }
    }

    /// Returns the time without packets after which the connection is closed, if the peer agrees,
    /// and is reopened on demand. One that has a part in failure detection stays open.
    pub(super) fn idle_timeout(&self, detector: FailureDetector) -> Option<Duration> {
        (self.down_after(detector) == MAX_DOWN_AFTER).then_some(IDLE_TIMEOUT)
    }

    /// Returns the settings of the control connection. Its heartbeats are frequent enough to carry
    /// the acknowledgments, and nobody waits for the outcome of its packets.
    pub(in crate::remote) fn for_control_channel(mut self) -> Self {
        self.ack_delay = Duration::from_millis(200);

        // It ends with the main link, which may have reconnected first.
        self.forget_after = None;
        self
    }

    /// Checks that the timeouts are consistent. The error names the offending values.
    pub(in crate::remote) fn validate(&self) -> Result<(), ConfigError> {
        if self.heartbeat_timeout < self.heartbeat_interval * MIN_HEARTBEATS_PER_TIMEOUT {
            let heartbeat_timeout = self.heartbeat_timeout;
            let heartbeat_interval = self.heartbeat_interval;
            let reason = format!(
                "a heartbeat timeout of {heartbeat_timeout:?} would close healthy connections: \
                 with a heartbeat every {heartbeat_interval:?} it must be at least {:?}",
                heartbeat_interval * MIN_HEARTBEATS_PER_TIMEOUT
            );
            return Err(ConfigError::new("heartbeat_timeout", &reason));
        }

        if self.down_after.is_zero() {
            return Err(ConfigError::new("down_after", "must be greater than zero"));
        }

        self.reconnect_backoff
            .validate()
            .map_err(|error| ConfigError::new("reconnect_backoff", error.reason()))
    }
}
