//! The mailbox's message storage: either a FIFO queue or priority lanes.

use std::collections::VecDeque;

use super::admission::Occupancy;
use super::config::MessageAttrs;
use super::envelope::Envelope;
use super::lanes::Lanes;
use super::ordered_signals::has_reached;
use super::sender::{Evicted, EvictionReason};

pub(super) enum Queue<M> {
    Fifo {
        /// The oldest message, stored inline so that a single message needs no allocation.
        first: Option<Envelope<M>>,
        messages: VecDeque<Envelope<M>>,
        /// The number of messages in the consumer's batch that still count as queued.
        in_batch: usize,
        /// The number of messages that have ever left the queue.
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
                in_batch,
                ..
            } => in_batch + usize::from(first.is_some()) + messages.len(),
            Self::Lanes(lanes) => lanes.index.len(),
        }
    }

    pub(super) fn occupancy(&self) -> Occupancy<'_> {
        match self {
            Self::Fifo { .. } => Occupancy::Fifo(self.len()),
            Self::Lanes(lanes) => Occupancy::Lanes(&lanes.index),
        }
    }

    /// Returns the number of messages that have ever been queued, per lane.
    pub(super) fn total_enqueued(&self) -> Vec<u64> {
        match self {
            Self::Fifo { total_removed, .. } => vec![total_removed + self.len() as u64],
            Self::Lanes(lanes) => lanes.index.total_enqueued(),
        }
    }

    /// Returns whether all messages have left that were queued when
    /// [`total_enqueued`](Self::total_enqueued) returned `positions`.
    pub(super) fn has_removed(&self, positions: &[u64]) -> bool {
        match self {
            Self::Fifo { total_removed, .. } => has_reached(&[*total_removed], positions),
            Self::Lanes(lanes) => has_reached(&lanes.index.total_removed(), positions),
        }
    }

    pub(super) fn pop(&mut self) -> Option<Envelope<M>> {
        match self {
            Self::Fifo {
                first,
                messages,
                total_removed,
                ..
            } => {
                let oldest = first.take().or_else(|| messages.pop_front())?;
                *total_removed += 1;
                Some(oldest)
            }
            Self::Lanes(lanes) => lanes.pop(),
        }
    }

    /// Adds a message and returns the one that it coalesced with, if any. The caller must have
    /// checked the capacity.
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

/// The location for the next message in a FIFO queue.
pub(super) enum FifoSlot<'a, M> {
    /// The queue is empty, so the message is stored in the queue itself, without an allocation.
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
