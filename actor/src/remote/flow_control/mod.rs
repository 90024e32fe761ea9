//! Backpressure over a link: [`Window`] at the sender, [`RecvBuffer`] at the receiver.
//!
//! What comes for an actor of this node waits in a buffer of its own until the mailbox has room.
//! Its senders know how much that buffer takes, and wait where it is full: so a slow actor costs as
//! much memory as it was granted, and holds up nobody else on the link.

use std::collections::VecDeque;
use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

/// The places of a buffer when it is used first: a round trip of a slow sender.
pub(in crate::remote) const INITIAL_WINDOW: u64 = 32;
/// The most places that a buffer grows to, but for those of control. With as many as a mailbox has,
/// the sender of a quick actor waited half of its time: they are used up before the first grant is
/// back.
pub(in crate::remote) const MAX_WINDOW: u64 = 4_096;
/// Places that were used so often grow also if nobody waits for them. With the first ones every
/// fourth ask costs a grant, which was a seventh of its time.
const WINDOW_GROWTH_ROUNDS: u64 = 16;
/// The bytes that a buffer takes, or one message that is larger.
const WINDOW_BYTES: u64 = 1 << 20;

/// The most bytes of one message or answer.
pub(in crate::remote) const MAX_MESSAGE_SIZE: u64 = 4 << 20;
/// The most bytes of a body in one frame: on a slow network of 10 Mbit/s it holds up others for
/// 50 ms.
pub(in crate::remote) const MAX_FRAGMENT_SIZE: usize = 64 << 10;
/// The most bytes of a message for control, and of several that leave together: those of one TLS
/// record. More would hold up the next.
pub(in crate::remote) const MAX_SMALL_PAYLOAD_SIZE: u64 = 16 << 10;
/// What a place is taken to need until its message is written.
const BYTES_PER_RESERVATION: u64 = 64 << 10;
/// The bytes by which a buffer may grow beyond what was granted: as many places as fit can be
/// reserved when one of them turns out to be for a long message, and so can the others.
const MAX_OVERSHOOT_BYTES: u64 = WINDOW_BYTES / BYTES_PER_RESERVATION * MAX_MESSAGE_SIZE;

/// How many messages and bytes, counted since the two nodes know each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::remote) struct Credit {
    pub(in crate::remote) messages: u64,
    pub(in crate::remote) bytes: u64,
}

impl Credit {
    pub(in crate::remote) const ZERO: Self = Self {
        messages: 0,
        bytes: 0,
    };

    const fn is_below(self, limit: Self) -> bool {
        self.messages < limit.messages && self.bytes < limit.bytes
    }

    pub(in crate::remote) const fn add_message(&mut self, bytes: u64) {
        self.messages += 1;
        self.bytes += bytes;
    }
}

impl AddAssign for Credit {
    fn add_assign(&mut self, other: Self) {
        self.messages += other.messages;
        self.bytes += other.bytes;
    }
}

/// What the other side says of one of its actors.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::remote) struct CreditGrant {
    /// How much may be written to it.
    pub(in crate::remote) limit: Credit,
    /// How many messages it has handled, at least.
    pub(in crate::remote) handled: u64,
}

/// A place in the buffer at the other side.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::remote) enum CreditState {
    #[default]
    Available,
    /// The sender has no other, and waits until it is told of more.
    Exhausted,
}

/// What may be written to one actor of the other node.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(in crate::remote) struct SendWindow {
    sent: Credit,
    /// Places of senders that have not written yet.
    reserved: u64,
    granted: CreditGrant,
}

impl SendWindow {
    /// That of an actor to which nothing was written yet.
    pub(in crate::remote) const fn new() -> Self {
        Self {
            sent: Credit::ZERO,
            reserved: 0,
            granted: CreditGrant {
                limit: Credit {
                    messages: INITIAL_WINDOW,
                    bytes: WINDOW_BYTES,
                },
                handled: 0,
            },
        }
    }

    /// How many messages were written of which nobody has said that they are handled.
    pub(in crate::remote) const fn in_flight(&self) -> u64 {
        self.sent.messages.saturating_sub(self.granted.handled)
    }

    /// Reserves a place for a message of whatever size, if there is one.
    pub(in crate::remote) fn reserve(&mut self) -> bool {
        let used = Credit {
            messages: self.sent.messages + self.reserved,
            bytes: self.sent.bytes + self.reserved * BYTES_PER_RESERVATION,
        };
        let has_credit = used.is_below(self.granted.limit);
        self.reserved += u64::from(has_credit);
        has_credit
    }

    /// Gives a reserved place back.
    pub(in crate::remote) const fn release(&mut self) {
        self.reserved -= 1;
    }

    /// Takes a reserved place for a message of so many bytes. What it is is written with it.
    pub(in crate::remote) const fn consume(&mut self, bytes: u64) -> CreditState {
        self.reserved -= 1;
        self.sent.add_message(bytes);
        match self.sent.is_below(self.granted.limit) {
            true => CreditState::Available,
            false => CreditState::Exhausted,
        }
    }

    /// So many messages were lost on their way, with so many bytes: their places are still free.
    pub(in crate::remote) const fn refund(&mut self, messages: u64, bytes: u64) {
        self.sent.messages -= messages;
        self.sent.bytes -= bytes;
    }

    /// The other side takes more.
    pub(in crate::remote) fn apply_grant(&mut self, grant: CreditGrant) {
        let CreditGrant { limit, handled } = &mut self.granted;
        limit.messages = limit.messages.max(grant.limit.messages);
        limit.bytes = limit.bytes.max(grant.limit.bytes);
        *handled = grant.handled.max(*handled);
    }
}

/// The other side has written more than it was granted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::remote) struct FlowControlError;

impl From<FlowControlError> for &'static str {
    fn from(_: FlowControlError) -> Self {
        "it sends more than it was granted"
    }
}

/// What has come for one actor of this node, and waits for room in its mailbox.
#[derive(Debug, Clone)]
pub(in crate::remote) struct RecvBuffer<T> {
    queue: VecDeque<T>,
    window: u64,
    /// How many there can be.
    max_window: u64,
    received: Credit,
    /// What of that the mailbox has taken.
    delivered: Credit,
    /// What the other side was told.
    last_grant: CreditGrant,
    /// How many the mailbox had taken of these, and of all, when it was last looked at.
    checkpoint: (u64, u64),
    /// Whether the other side had no place left since the mailbox has last taken all.
    was_exhausted: bool,
}

impl<T> RecvBuffer<T> {
    pub(in crate::remote) const fn new(max_window: u64) -> Self {
        Self {
            queue: VecDeque::new(),
            window: INITIAL_WINDOW,
            max_window,
            received: Credit::ZERO,
            delivered: Credit::ZERO,
            last_grant: SendWindow::new().granted,
            checkpoint: (0, 0),
            was_exhausted: false,
        }
    }

    /// Messages have come, which are so much.
    pub(in crate::remote) fn push(
        &mut self,
        messages: T,
        amount: Credit,
        credit_state: CreditState,
    ) -> Result<(), FlowControlError> {
        let limit = self.last_grant.limit;
        let has_credit = self.received.messages + amount.messages <= limit.messages;
        if !has_credit || self.received.bytes >= limit.bytes + MAX_OVERSHOOT_BYTES {
            return Err(FlowControlError);
        }
        self.was_exhausted |= credit_state == CreditState::Exhausted;
        self.received += amount;
        self.queue.push_back(messages);
        Ok(())
    }

    /// Puts something that is no message behind all that waits, if anything does.
    pub(in crate::remote) fn push_if_pending(&mut self, item: T) {
        if self.has_pending() {
            self.queue.push_back(item);
        }
    }

    /// Whether the mailbox has not taken all that has come.
    pub(in crate::remote) fn has_pending(&self) -> bool {
        self.delivered != self.received
    }

    /// Hands out all that waits, in place of a queue that is empty.
    pub(in crate::remote) fn swap_queue(&mut self, empty: &mut VecDeque<T>) {
        std::mem::swap(&mut self.queue, empty);
    }

    /// The mailbox has taken so much. Whether it is worth a frame to tell the other side: an eighth
    /// of the places or bytes is free again, or it waits for the first.
    pub(in crate::remote) fn record_delivered(&mut self, delivered: Credit) -> bool {
        self.delivered += delivered;
        let is_busy = self.delivered.messages >= self.window * WINDOW_GROWTH_ROUNDS;
        if !self.has_pending() && (std::mem::take(&mut self.was_exhausted) || is_busy) {
            // The mailbox is faster than the link.
            self.window = self.max_window.min(self.window * 2);
        }
        let new_limit = Credit {
            messages: self.delivered.messages + self.window,
            bytes: self.received.bytes.max(self.delivered.bytes + WINDOW_BYTES),
        };
        let old_limit = self.last_grant.limit;
        let is_significant = new_limit.messages - old_limit.messages >= self.window / 8
            || new_limit.bytes - old_limit.bytes >= WINDOW_BYTES / 8;
        let is_sender_blocked = !self.received.is_below(old_limit);
        let should_grant =
            is_significant || (is_sender_blocked && self.received.is_below(new_limit));
        if should_grant {
            self.last_grant.limit = new_limit;
        }
        should_grant
    }

    /// How many messages the mailbox has taken.
    pub(in crate::remote) const fn delivered_count(&self) -> u64 {
        self.delivered.messages
    }

    /// How many are handled, at least. The mailbox has taken `moved` of these, had been sent
    /// `queued` messages by then or later, if they leave in that order, and has `open` ones that
    /// are not handled.
    pub(in crate::remote) fn estimate_handled(
        &mut self,
        delivered: u64,
        queued: Option<u64>,
        unhandled: u64,
    ) -> u64 {
        // All that are open may be of these; unless it is past all that it had the last time.
        let mut handled = delivered.saturating_sub(unhandled);
        if let Some(queued) = queued
            && queued.saturating_sub(unhandled) >= self.checkpoint.1
        {
            handled = handled.max(self.checkpoint.0);
            self.checkpoint = (delivered, queued);
        }
        handled
    }

    /// What to tell the other side, of whose messages at least so many are handled.
    pub(in crate::remote) fn grant(&mut self, handled: u64) -> CreditGrant {
        self.last_grant.handled = handled.max(self.last_grant.handled);
        self.last_grant
    }

    /// How many the other side knows to be handled, and whether that is all that have come.
    pub(in crate::remote) const fn reported_handled(&self) -> (u64, bool) {
        let reported = self.last_grant.handled;
        (reported, reported == self.received.messages)
    }
}

#[cfg(test)]
mod tests;
