//! Rate-limited warnings about failed connections, which are retried many times a second.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use super::Shared;
use super::dialing::Cause;

/// How long a warning suppresses others with the same peer and cause.
const INTERVAL: Duration = Duration::from_secs(30);

/// The most warnings per interval. It bounds memory and log volume under a flood of connections.
const LIMIT: usize = 128;

/// The times of recent warnings.
#[derive(Default)]
pub(super) struct Warnings(BTreeMap<(String, Cause), Duration>);

impl Warnings {
    fn admit(&mut self, now: Duration, peer: &str, cause: Cause) -> bool {
        self.0.retain(|_, logged| now < *logged + INTERVAL);
        let key = (peer.to_owned(), cause);
        let is_admitted = self.0.len() < LIMIT && !self.0.contains_key(&key);
        if is_admitted {
            self.0.insert(key, now);
        }
        is_admitted
    }
}

impl Shared {
    /// Logs a failed connection with `peer`, a name or an address. Repeats go to the debug level.
    pub(super) fn warn(&self, peer: &str, cause: Cause, error: &dyn Display) {
        let (node, now) = (&self.me.name, self.system.environment().now());
        // A node is usually one of its own seeds.
        if cause != Cause::OwnAddress && self.warnings.lock().admit(now, peer, cause) {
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
        let (mut warnings, now) = (Warnings::default(), Duration::ZERO);
        assert!(warnings.admit(now, "a", Cause::NoAnswer));
        assert!(!warnings.admit(now, "a", Cause::NoAnswer));
        assert!(warnings.admit(now, "a", Cause::Handshake));
        let flood =
            (0..1_000).filter(|peer| warnings.admit(now, &peer.to_string(), Cause::Handshake));
        assert_eq!(flood.count(), LIMIT - 2);
        assert!(warnings.admit(INTERVAL, "a", Cause::NoAnswer));
    }
}
