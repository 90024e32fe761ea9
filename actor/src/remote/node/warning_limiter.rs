//! Rate-limited warnings about failed connections, which are retried many times a second.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use super::Shared;
use super::dialer::FailureCause;

/// How long a warning suppresses others with the same peer and cause.
const SUPPRESSION_INTERVAL: Duration = Duration::from_secs(30);

/// The maximum number of warnings per interval. It bounds memory and log volume under a flood of
/// connections.
const MAX_WARNINGS_PER_INTERVAL: usize = 128;

/// A rate limiter for connection warnings. Holds the time of each recent one, by peer and cause.
#[derive(Default)]
pub(super) struct WarningLimiter(BTreeMap<(String, FailureCause), Duration>);

impl WarningLimiter {
    fn admit(&mut self, now: Duration, peer: &str, cause: FailureCause) -> bool {
        self.0
            .retain(|_, logged_at| now < *logged_at + SUPPRESSION_INTERVAL);
        let key = (peer.to_owned(), cause);
        let is_admitted = self.0.len() < MAX_WARNINGS_PER_INTERVAL && !self.0.contains_key(&key);
        if is_admitted {
            self.0.insert(key, now);
        }
        is_admitted
    }
}

impl Shared {
    /// Logs a warning about a failed connection with `peer`, a name or an address. Repeats go to
    /// the debug level.
    pub(super) fn warn(&self, peer: &str, cause: FailureCause, error: &dyn Display) {
        let (node, now) = (&self.identity.name, self.system.environment().uptime());
        // A node is usually one of its own seeds.
        if cause != FailureCause::OwnAddress && self.warnings.lock().admit(now, peer, cause) {
            tracing::warn!(%node, peer, %error, "connection failed");
        } else {
            tracing::debug!(%node, peer, %error, "connection failed");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_are_limited_per_peer_and_cause_and_in_total() {
        let (mut warnings, now) = (WarningLimiter::default(), Duration::ZERO);
        assert!(warnings.admit(now, "a", FailureCause::NoResponse));
        assert!(!warnings.admit(now, "a", FailureCause::NoResponse));
        assert!(warnings.admit(now, "a", FailureCause::Handshake));
        let flood = (0..1_000)
            .filter(|peer| warnings.admit(now, &peer.to_string(), FailureCause::Handshake));
        assert_eq!(flood.count(), MAX_WARNINGS_PER_INTERVAL - 2);
        assert!(warnings.admit(SUPPRESSION_INTERVAL, "a", FailureCause::NoResponse));
    }
}
