//! What is queued: in order, or in lanes.

use std::collections::VecDeque;

use super::admission::Occupancy;
use super::envelope::Envelope;
use super::lanes::Lanes;
use super::post::{Removed, RemovedBy};
use super::settings::Stamp;

pub(super) enum Queue<M> {
    Fifo {
        /// The oldest message, which needs no buffer while it is the only one.
        first: Option<Envelope<M>>,
        messages: VecDeque<Envelope<M>>,
        /// How many the consumer has in its batch that are queued still.
        held: usize,
        /// How many have left the queue.
        left: u64,
    },
    Lanes(Box<Lanes<M>>),
}

impl<M> Queue<M> {
    pub(super) fn fifo() -> Self {
        Self::Fifo {
            first: None,
            messages: VecDeque::new(),
            held: 0,
            left: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        match self {
            Self::Fifo {
                first,
                messages,
                held,
                ..
            } => held + usize::from(first.is_some()) + messages.len(),
            Self::Lanes(lanes) => lanes.index.len(),
        }
    }

    pub(super) fn occupancy(&self) -> Occupancy<'_> {
        match self {
            Self::Fifo { .. } => Occupancy::Fifo(self.len()),
            Self::Lanes(lanes) => Occupancy::Lanes(&lanes.index),
        }
    }

    /// How many messages were ever queued, lane by lane.
    pub(super) fn queued(&self) -> Vec<u64> {
        match self {
            Self::Fifo { left, .. } => vec![left + self.len() as u64],
            Self::Lanes(lanes) => lanes.index.queued(),
        }
    }

    pub(super) fn pop(&mut self) -> Option<Envelope<M>> {
        match self {
            Self::Fifo {
                first,
                messages,
                left,
                ..
            } => {
                let oldest = first.take().or_else(|| messages.pop_front())?;
                *left += 1;
                Some(oldest)
            }
            Self::Lanes(lanes) => lanes.pop(),
        }
    }

    /// Adds a message for which there is room; one of its key that it replaces comes back.
    #[inline(never)]
    pub(super) fn put(&mut self, envelope: Envelope<M>, stamp: Stamp) -> Option<Removed<M>> {
        match self {
            Self::Fifo {
                first, messages, ..
            } => Place::next(first, messages).fill(envelope),
            Self::Lanes(lanes) => match lanes.replace(envelope, &stamp) {
                Ok(envelope) => {
                    return Some(Removed::one(envelope, RemovedBy::Coalesced));
                }
                Err(envelope) => lanes.push(envelope, stamp),
            },
        }
        None
    }

    pub(super) fn replace(
        &mut self,
        envelope: Envelope<M>,
        stamp: &Stamp,
    ) -> Result<Removed<M>, Envelope<M>> {
        match self {
            Self::Fifo { .. } => Err(envelope),
            Self::Lanes(lanes) => lanes
                .replace(envelope, stamp)
                .map(|envelope| Removed::one(envelope, RemovedBy::Coalesced)),
        }
    }

    pub(super) fn displace(&mut self, lane: usize) -> Option<Envelope<M>> {
        match self {
            Self::Fifo { .. } => self.pop(),
            Self::Lanes(lanes) => lanes.displace(lane),
        }
    }
}

/// Where the next message goes in a plain queue.
pub(super) enum Place<'a, M> {
    /// It is the only one, and needs no buffer.
    First(&'a mut Option<Envelope<M>>),
    Last(&'a mut VecDeque<Envelope<M>>),
}

impl<'a, M> Place<'a, M> {
    #[inline(always)]
    pub(super) fn next(
        first: &'a mut Option<Envelope<M>>,
        messages: &'a mut VecDeque<Envelope<M>>,
    ) -> Self {
        match first {
            None if messages.is_empty() => Self::First(first),
            _ => Self::Last(messages),
        }
    }

    #[inline(always)]
    pub(super) fn fill(self, envelope: Envelope<M>) {
        match self {
            Self::First(first) => *first = Some(envelope),
            Self::Last(messages) => messages.push_back(envelope),
        }
    }
}
