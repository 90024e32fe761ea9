//! [`Link`]: what can happen to a message on its way.

use std::ops::Range;
use std::time::Duration;

use greenroom_machine::SeededRng;

/// How messages get from one node to another.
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
    /// Each message for itself, as with UDP: it takes a time out of this range, so that a later one
    /// can come first. None is lost, unless you say so.
    #[must_use]
    pub const fn datagram(delay: Range<Duration>) -> Self {
        let kind = LinkKind::Datagram {
            loss: 0.0,
            duplicates: 0.0,
        };
        Self { delay, kind }
    }

    /// In order and without loss, as with TCP, over a stream that has to be
    /// [opened](crate::Effect::Open) and can be [cut](crate::Fault::Cut). Each message takes a time
    /// out of this range after it was sent, or as long as the one before it.
    #[must_use]
    pub const fn stream(delay: Range<Duration>) -> Self {
        let kind = LinkKind::Stream {
            stall_probability: 0.0,
            stall_duration: Duration::ZERO..Duration::ZERO,
        };
        Self { delay, kind }
    }

    /// The part of the messages that is lost, from 0 to 1. A stream loses none: see
    /// [`stalls`](Self::stalls).
    ///
    /// # Panics
    ///
    /// For a stream.
    #[must_use]
    pub fn loss(mut self, probability: f64) -> Self {
        match &mut self.kind {
            LinkKind::Datagram { loss, .. } => *loss = probability,
            LinkKind::Stream { .. } => panic!("a stream loses nothing; it can stall"),
        }
        self
    }

    /// The part of the messages that comes twice, from 0 to 1.
    ///
    /// # Panics
    ///
    /// For a stream.
    #[must_use]
    pub fn duplicates(mut self, probability: f64) -> Self {
        match &mut self.kind {
            LinkKind::Datagram { duplicates, .. } => *duplicates = probability,
            LinkKind::Stream { .. } => panic!("a stream delivers once"),
        }
        self
    }

    /// How often a message holds up all that come after it, and for how long: what loss is to a
    /// stream.
    ///
    /// # Panics
    ///
    /// For datagrams.
    #[must_use]
    pub fn stalls(mut self, probability: f64, duration: Range<Duration>) -> Self {
        match &mut self.kind {
            LinkKind::Stream {
                stall_probability: stalls,
                stall_duration: stall,
            } => (*stalls, *stall) = (probability, duration),
            LinkKind::Datagram { .. } => {
                panic!("datagrams don't wait for each other; they are lost")
            }
        }
        self
    }

    /// How long one message takes, if it need not wait for others.
    pub(crate) fn sample_delay(&self, rng: &mut SeededRng) -> Duration {
        let delay = rng.duration_in(&self.delay);
        match &self.kind {
            LinkKind::Stream {
                stall_probability: stalls,
                stall_duration: stall,
            } if rng.random_bool(*stalls) => delay + rng.duration_in(stall),
            _ => delay,
        }
    }
}
