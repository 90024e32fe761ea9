//! What is queued: in order, or in lanes.

use std::collections::VecDeque;

use super::admission::Occupancy;
use super::config::MessageAttrs;
use super::envelope::Envelope;
use super::lanes::Lanes;
use super::sender::{Evicted, EvictionReason};

pub(super) enum Queue<M> {
    Fifo {
        /// The oldest message, which needs no buffer while it is the only one.
        first: Option<Envelope<M>>,
        messages: VecDeque<Envelope<M>>,
        /// How many the consumer has in its batch that are queued still.
        in_batch: usize,
        /// How many have left the queue.
        total_removed: u64,
    },
    Lanes(Box<Lanes<M>>),
}

impl<M> Queue<M> {
    pub(super) fn fifo() -> Self {
        Self::Fifo {
            first: None,
            messages: VecDeque::new(),
            in_batch: 0,
            total_removed: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        match self {
            Self::Fifo {
                first,
                messages,
                in_batch: held,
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
    pub(super) fn total_enqueued(&self) -> Vec<u64> {
        match self {
            Self::Fifo {
                total_removed: left,
                ..
            } => vec![left + self.len() as u64],
            Self::Lanes(lanes) => lanes.index.total_enqueued(),
        }
    }

    pub(super) fn pop(&mut self) -> Option<Envelope<M>> {
        match self {
            Self::Fifo {
                first,
                messages,
                total_removed: left,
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
    pub(super) fn push(
        &mut self,
        envelope: Envelope<M>,
        attrs: MessageAttrs,
    ) -> Option<Evicted<M>> {
        match self {
            Self::Fifo {
                first, messages, ..
            } => FifoSlot::next(first, messages).write(envelope),
            Self::Lanes(lanes) => match lanes.replace(envelope, &attrs) {
                Ok(envelope) => {
                    return Some(Evicted::single(envelope, EvictionReason::Coalesced));
                }
                Err(envelope) => lanes.push(envelope, attrs),
            },
        }
        None
    }

    pub(super) fn replace(
        &mut self,
        envelope: Envelope<M>,
        attrs: &MessageAttrs,
    ) -> Result<Evicted<M>, Envelope<M>> {
        match self {
            Self::Fifo { .. } => Err(envelope),
            Self::Lanes(lanes) => lanes
                .replace(envelope, attrs)
                .map(|envelope| Evicted::single(envelope, EvictionReason::Coalesced)),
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
pub(super) enum FifoSlot<'a, M> {
    /// It is the only one, and needs no buffer.
    Inline(&'a mut Option<Envelope<M>>),
    Buffer(&'a mut VecDeque<Envelope<M>>),
}

impl<'a, M> FifoSlot<'a, M> {
    #[inline(always)]
    pub(super) fn next(
        first: &'a mut Option<Envelope<M>>,
        messages: &'a mut VecDeque<Envelope<M>>,
    ) -> Self {
        match first {
            None if messages.is_empty() => Self::Inline(first),
            _ => Self::Buffer(messages),
        }
    }

    #[inline(always)]
    pub(super) fn write(self, envelope: Envelope<M>) {
        match self {
            Self::Inline(first) => *first = Some(envelope),
            Self::Buffer(messages) => messages.push_back(envelope),
        }
    }
}
