//! The consumer's local buffer of messages taken from the mailbox.
//!
//! # Design
//!
//! Capacity is released gradually, because releasing a whole batch would let a sender get a full
//! capacity ahead of the handler. Mailboxes in which a message can be evicted or overtaken (lanes,
//! coalescing, `DropOldest`) hand out one message at a time, so that those policies see everything
//! that is queued. So do the mailboxes of workers in a pool that routes by load.

use std::collections::VecDeque;

use super::envelope::Envelope;

/// What a consumer that parks does with the buffers that a burst has left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IdleBuffers {
    Free,
    /// The consumer must make sure that it is woken soon, to free them then.
    Keep,
}

/// The consumer's local buffer of messages.
///
/// The consumer takes the entire FIFO queue by swapping buffers, which moves no message. Those
/// messages still count against the mailbox's capacity until the mailbox releases them, a limited
/// number per receive call. `ready` is the number that the consumer may handle before it must call
/// the mailbox again. Capacity is thus freed gradually, and no message is moved twice.
pub(crate) struct Batch<M> {
    pub(super) messages: VecDeque<Envelope<M>>,
    pub(super) ready: usize,
}

impl<M> Batch<M> {
    pub(crate) fn new() -> Self {
        Self {
            messages: VecDeque::new(),
            ready: 0,
        }
    }

    /// Removes the next message that is ready to be handled.
    #[inline]
    pub(crate) fn pop(&mut self) -> Option<Envelope<M>> {
        if self.ready == 0 {
            return None;
        }
        self.ready -= 1;
        self.messages.pop_front()
    }

    /// Returns the number of messages that are ready to be handled.
    pub(crate) fn len(&self) -> usize {
        self.ready
    }

    /// Returns whether the buffer holds any message, ready or not.
    pub(crate) fn holds_messages(&self) -> bool {
        !self.messages.is_empty()
    }

    /// Returns whether the buffer has an allocation.
    pub(crate) fn is_allocated(&self) -> bool {
        self.messages.capacity() > 0
    }

    /// Inserts a message ahead of all others.
    pub(crate) fn push_front(&mut self, envelope: Envelope<M>) {
        self.ready += 1;
        self.messages.push_front(envelope);
    }

    /// Returns the message at `index`, counted from the front.
    pub(crate) fn get_mut(&mut self, index: usize) -> Option<&mut Envelope<M>> {
        self.messages.get_mut(index)
    }

    /// Frees the allocation of the empty buffer.
    #[inline]
    pub(super) fn free_buffer(&mut self) {
        free_buffer(&mut self.messages);
    }

    /// Removes all messages, ready or not, so that they can be recorded as dead letters.
    pub(crate) fn take_all(&mut self) -> VecDeque<Envelope<M>> {
        self.ready = 0;
        std::mem::take(&mut self.messages)
    }
}

/// Frees the allocation of an empty buffer, so that an idle actor holds no queue memory.
#[inline]
pub(super) fn free_buffer<M>(buffer: &mut VecDeque<Envelope<M>>) {
    if buffer.capacity() > 0 {
        *buffer = VecDeque::new();
    }
}
