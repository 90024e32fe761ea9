//! The simulated link types and how packet loss affects each.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use ::greenroom::sim::Link;

/// The simulated transport.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LinkKind {
    /// Reliable, ordered and connection-oriented, like TCP. This is greenroom's real transport.
    Stream,
    /// Unreliable and unordered, like UDP.
    Datagram,
}

/// One-way latency, modeled on a data center with some busy hosts.
pub(crate) const DELAY: Range<Duration> = Duration::from_millis(1)..Duration::from_millis(10);

/// The delay that a lost packet causes on a stream: from Linux's minimum retransmission timeout to
/// three times that (a second retransmission after backoff).
pub(crate) const STALL: Range<Duration> = Duration::from_millis(200)..Duration::from_millis(600);

impl LinkKind {
    /// Returns a link on which a fraction `loss` of messages is dropped or stalls the stream.
    pub(crate) fn link(self, loss: f64) -> Link {
        match self {
            Self::Datagram => Link::datagram(DELAY).loss(loss),
            Self::Stream => Link::stream(DELAY).stalls(loss, STALL),
        }
    }
}

impl fmt::Display for LinkKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Datagram => "datagram",
            Self::Stream => "stream",
        })
    }
}
