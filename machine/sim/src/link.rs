//! [`Link`]: the network model between two nodes.

use std::ops::Range;
use std::time::Duration;

use greenroom_machine::SeededRng;

/// The delay, ordering and loss behavior of messages from one node to another.
#[derive(Debug, Clone, PartialEq)]
pub struct Link {
    pub(crate) delay: Range<Duration>,
    pub(crate) kind: LinkKind,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum LinkKind {
    Datagram {
        loss: f64,
        duplicates: f64,
    },
    Stream {
        stall_probability: f64,
        stall_duration: Range<Duration>,
    },
}

impl Link {
    /// Creates a datagram link, like UDP. Each message has an independent random delay in `delay`,
    /// so messages can be reordered. By default, none are lost or duplicated.
    #[must_use]
    pub const fn datagram(delay: Range<Duration>) -> Self {
        let kind = LinkKind::Datagram {
            loss: 0.0,
            duplicates: 0.0,
        };
        Self { delay, kind }
    }

    /// Creates a stream link that delivers in order and without loss, like TCP.
    ///
    /// The stream must be [opened](crate::Effect::Open) and can be
    /// [reset](crate::Fault::ConnectionReset). Each message arrives after a random delay in
    /// `delay`, but never before the previous message.
    #[must_use]
    pub const fn stream(delay: Range<Duration>) -> Self {
        let kind = LinkKind::Stream {
            stall_probability: 0.0,
            stall_duration: Duration::ZERO..Duration::ZERO,
        };
        Self { delay, kind }
    }

    /// Sets the probability, from 0 to 1, that a datagram is lost. Default: 0.
    ///
    /// # Panics
    ///
    /// Panics if this is a stream link. Use [`stalls`](Self::stalls) instead.
    #[must_use]
    pub fn loss(mut self, probability: f64) -> Self {
        match &mut self.kind {
            LinkKind::Datagram { loss, .. } => *loss = probability,
            LinkKind::Stream { .. } => panic!("`loss` requires a datagram link; use `stalls`"),
        }
        self
    }

    /// Sets the probability, from 0 to 1, that a datagram is duplicated. Default: 0.
    ///
    /// # Panics
    ///
    /// Panics if this is a stream link.
    #[must_use]
    pub fn duplicates(mut self, probability: f64) -> Self {
        match &mut self.kind {
            LinkKind::Datagram { duplicates, .. } => *duplicates = probability,
            LinkKind::Stream { .. } => panic!("`duplicates` requires a datagram link"),
        }
        self
    }

    /// Sets the `probability` that a message stalls the stream, and the range of the stall's
    /// `duration`. Default: no stalls.
    ///
    /// A stall also delays all later messages. It models the head-of-line blocking that packet loss
    /// causes on a stream.
    ///
    /// # Panics
    ///
    /// Panics if this is a datagram link.
    #[must_use]
    pub fn stalls(mut self, probability: f64, duration: Range<Duration>) -> Self {
        match &mut self.kind {
            LinkKind::Stream {
                stall_probability,
                stall_duration,
            } => {
                *stall_probability = probability;
                *stall_duration = duration;
            }
            LinkKind::Datagram { .. } => {
                panic!("`stalls` requires a stream link; use `loss` for datagrams")
            }
        }

        self
    }

    /// Samples the delay of one message, excluding any wait for earlier messages.
    pub(crate) fn sample_delay(&self, rng: &mut SeededRng) -> Duration {
        let delay = rng.duration_in(&self.delay);
        match &self.kind {
            LinkKind::Stream {
                stall_probability,
                stall_duration,
            } if rng.random_bool(*stall_probability) => delay + rng.duration_in(stall_duration),
            _ => delay,
        }
    }
}
