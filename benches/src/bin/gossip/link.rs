//! [`Kind`]: the two kinds of links, and what trouble is to each.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use greenroom_sim::Link;

/// How messages travel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LinkKind {
    /// In order and without loss, over a connection that has to be opened: TCP, as greenroom ships.
    Stream,
    /// Each for itself, and some are lost: UDP.
    Datagram,
}

/// From one node to another: those of a data centre, some of them busy.
pub(crate) const DELAY: Range<Duration> = Duration::from_millis(1)..Duration::from_millis(10);

/// What a lost packet costs a stream: the least time after which Linux sends again, or that and
/// twice as much.
pub(crate) const STALL: Range<Duration> = Duration::from_millis(200)..Duration::from_millis(600);

impl LinkKind {
    /// Links of which this part of the messages is lost, or holds up all that follow.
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
