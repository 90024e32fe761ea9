//! Credit-based flow control: [`SendWindow`] at the sender, [`RecvBuffer`] at the receiver.
//!
//! Messages for each exported actor wait in a separate receive buffer until its mailbox has
//! capacity. The receiver grants credit for that buffer, in messages and in bytes, and senders wait
//! when the credit is used up. A slow actor therefore uses only as much memory as it has granted,
//! and does not block other actors on the same link.
//!
//! # Design
//!
//! Credit is cumulative across reconnects. Resetting it for each connection would require both
//! sides to agree on what is buffered at that moment. Instead, the session reports exactly which
//! messages were not delivered, the sender reclaims their credit, and the receiver repeats its
//! grants.

use std::collections::VecDeque;
use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

/// The initial flow control window of an actor, in messages. It covers one round trip for a slow
/// sender.
pub(in crate::remote) const INITIAL_WINDOW: u64 = 32;
/// The maximum window on the main channel, in messages. With a window the size of a mailbox, the
/// sender to a fast actor was blocked half of the time, because it ran out of credit before the
/// first grant arrived.
pub(in crate::remote) const MAX_WINDOW: u64 = 4_096;
/// The fixed window on the control channel, in messages.
pub(in crate::remote) const CONTROL_WINDOW: u64 = 40;
/// The number of control messages that cause a grant. Each grant is a write of its own in a slow
/// stream such as heartbeats, while the rest of the window is what a burst can count on.
const CONTROL_GRANT_INTERVAL: u64 = 10;
/// The number of full windows that must be delivered for the flow control window to grow even
/// though no sender was blocked. A larger window needs fewer credit grants: at the initial size,
/// every fourth ask causes one, and grants took a seventh of the time per ask.
const WINDOW_GROWTH_ROUNDS: u64 = 16;
/// The flow control window of an actor, in bytes. A single larger message is also accepted.
const WINDOW_BYTES: u64 = 1 << 20;

/// The maximum size of an encoded message or reply, in bytes.
pub(in crate::remote) const MAX_MESSAGE_SIZE: u64 = 4 << 20;
/// The maximum body size of one frame, in bytes. At 10 Mbit/s, such a frame delays other traffic by
/// 50 ms.
pub(in crate::remote) const MAX_FRAGMENT_SIZE: usize = 64 << 10;
/// The maximum size of a control message, and of a batch of several messages, in bytes. It equals
/// one TLS record; more would delay the following messages.
pub(in crate::remote) const MAX_SMALL_PAYLOAD_SIZE: u64 = 16 << 10;
/// The size assumed for a reserved message until it is encoded, in bytes.
const BYTES_PER_RESERVATION: u64 = 64 << 10;
/// The number of bytes by which a buffer may exceed its grant. Credit is reserved before the size
/// is known, so every concurrent reservation may turn out to be a message of maximum size.
const MAX_OVERSHOOT_BYTES: u64 = WINDOW_BYTES / BYTES_PER_RESERVATION * MAX_MESSAGE_SIZE;

/// An amount of messages and bytes. Limits and totals count from the start of the association.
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

/// The receiver's flow control update for one actor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::remote) struct CreditGrant {
    /// The cumulative amount that the sender may send.
    pub(in crate::remote) limit: Credit,
    /// A lower bound on the number of messages that the actor has handled.
    pub(in crate::remote) handled: u64,
}

/// Whether the sender has credit left after sending a message.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::remote) enum CreditState {
    #[default]
    Available,
    /// The sender has used up its credit and waits for a grant.
    Exhausted,
}

/// The sender's flow control state for one remote actor.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(in crate::remote) struct SendWindow {
    sent: Credit,
    /// The number of messages for which credit is reserved but not yet consumed.
    reserved: u64,
    granted: CreditGrant,
}

impl SendWindow {
    /// Creates a window with the initial credit, which needs no grant.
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

    /// Returns the number of sent messages that are not yet reported as handled.
    pub(in crate::remote) const fn in_flight(&self) -> u64 {
        self.sent.messages.saturating_sub(self.granted.handled)
    }

    /// Reserves credit for one message of unknown size. Returns `false` if none is available.
    pub(in crate::remote) fn reserve(&mut self) -> bool {
        let used = Credit {
            messages: self.sent.messages + self.reserved,
            bytes: self.sent.bytes + self.reserved * BYTES_PER_RESERVATION,
        };

        let has_credit = used.is_below(self.granted.limit);
        if has_credit {
            self.reserved += 1;
        }

        has_credit
    }

    /// Reserves credit for `count` messages that had reserved it in another window. No window has
    /// room for more reservations than a new one.
    pub(in crate::remote) const fn add_reservations(&mut self, count: u64) {
        self.reserved += count;
    }

    /// Cancels the reservation of credit for one message.
    pub(in crate::remote) const fn release(&mut self) {
        self.reserved -= 1;
    }

    /// Consumes reserved credit for a message of size `bytes`. Returns whether credit is left,
    /// which is reported to the receiver with the message.
    pub(in crate::remote) const fn consume(&mut self, bytes: u64) -> CreditState {
        self.reserved -= 1;
        self.sent.add_message(bytes);

        if self.sent.is_below(self.granted.limit) {
            CreditState::Available
        } else {
            CreditState::Exhausted
        }
    }

    /// Refunds the credit of messages that were lost in transit.
    pub(in crate::remote) const fn refund(&mut self, messages: u64, bytes: u64) {
        self.sent.messages -= messages;
        self.sent.bytes -= bytes;
    }

    /// Applies a grant from the receiver. Limits never decrease.
    pub(in crate::remote) fn apply_grant(&mut self, grant: CreditGrant) {
        let CreditGrant { limit, handled } = &mut self.granted;
        limit.messages = limit.messages.max(grant.limit.messages);
        limit.bytes = limit.bytes.max(grant.limit.bytes);
        *handled = grant.handled.max(*handled);
    }
}

/// The error for a peer that sends more than it was granted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::remote) struct FlowControlError;

impl From<FlowControlError> for &'static str {
    fn from(_: FlowControlError) -> Self {
        "flow control limit exceeded"
    }
}

/// The receive buffer of one local actor, where messages wait for mailbox capacity.
#[derive(Debug, Clone)]
pub(in crate::remote) struct RecvBuffer<T> {
    queue: VecDeque<T>,
    window: u64,
    /// The upper bound of `window`, in messages.
    max_window: u64,
    received: Credit,
    /// The total messages and bytes that have moved from this buffer into the mailbox.
    delivered: Credit,
    /// The flow control credit that was last granted to the sending node.
    last_grant: CreditGrant,
    checkpoint: Checkpoint,
    /// Whether the sender has run out of credit since the buffer was last empty.
    was_exhausted: bool,
}

/// An earlier snapshot of two message totals. Once the actor has handled `queued` messages, the
/// `delivered` ones are known to be among them.
#[derive(Debug, Clone, Copy)]
struct Checkpoint {
    /// The messages that the receive buffer had moved into the mailbox.
    delivered: u64,
    /// The messages that the mailbox had queued, from all senders.
    queued: u64,
}

impl<T> RecvBuffer<T> {
    pub(in crate::remote) const fn new(max_window: u64) -> Self {
        Self {
            queue: VecDeque::new(),
            window: match max_window {
                CONTROL_WINDOW => CONTROL_WINDOW,
                _ => INITIAL_WINDOW,
            },
            max_window,
            received: Credit::ZERO,
            delivered: Credit::ZERO,
            last_grant: SendWindow::new().granted,
            checkpoint: Checkpoint {
                delivered: 0,
                queued: 0,
            },
            was_exhausted: false,
        }
    }

    /// Buffers received `messages` of total size `amount`. Fails if they exceed the granted credit.
    pub(in crate::remote) fn push(
        &mut self,
        messages: T,
        amount: Credit,
        credit_state: CreditState,
    ) -> Result<(), FlowControlError> {
        let limit = self.last_grant.limit;
        let exceeds_messages = self.received.messages + amount.messages > limit.messages;
        let exceeds_bytes = self.received.bytes >= limit.bytes + MAX_OVERSHOOT_BYTES;
        if exceeds_messages || exceeds_bytes {
            return Err(FlowControlError);
        }

        self.was_exhausted |= credit_state == CreditState::Exhausted;
        self.received += amount;
        self.queue.push_back(messages);
        Ok(())
    }

    /// Queues `item`, a marker that consumes no credit, behind the messages that still wait for the
    /// mailbox. Drops it if there are none.
    pub(in crate::remote) fn push_if_pending(&mut self, item: T) {
        if self.has_pending() {
            self.push_marker(item);
        }
    }

    /// Queues `item`, a marker that consumes no credit.
    pub(in crate::remote) fn push_marker(&mut self, item: T) {
        self.queue.push_back(item);
    }

    /// Returns `true` if some received messages are not yet in the mailbox.
    pub(in crate::remote) fn has_pending(&self) -> bool {
        self.delivered != self.received
    }

    /// Takes all queued items by swapping the queue with `empty`.
    pub(in crate::remote) fn swap_queue(&mut self, empty: &mut VecDeque<T>) {
        debug_assert!(empty.is_empty(), "the swap would reorder messages");
        std::mem::swap(&mut self.queue, empty);
    }

    /// Records that `delivered` has moved into the mailbox. Returns `true` if a grant should be
    /// sent: enough of the window, in messages or bytes, is free again, or the sender is blocked.
    pub(in crate::remote) fn record_delivered(&mut self, delivered: Credit) -> bool {
        self.delivered += delivered;

        if !self.has_pending() {
            let was_exhausted = std::mem::take(&mut self.was_exhausted);
            let is_busy = self.delivered.messages >= self.window * WINDOW_GROWTH_ROUNDS;
            if was_exhausted || is_busy {
                // The mailbox drains faster than the link delivers, so grow the window.
                self.window = self.max_window.min(self.window * 2);
            }
        }

        let new_limit = Credit {
            messages: self.delivered.messages + self.window,
            bytes: self.received.bytes.max(self.delivered.bytes + WINDOW_BYTES),
        };
        let old_limit = self.last_grant.limit;
        let interval = match self.max_window {
            CONTROL_WINDOW => CONTROL_GRANT_INTERVAL,
            _ => self.window / 8,
        };

        let is_significant = new_limit.messages - old_limit.messages >= interval
            || new_limit.bytes - old_limit.bytes >= WINDOW_BYTES / 8;
        let is_sender_blocked = !self.received.is_below(old_limit);
        let should_grant =
            is_significant || (is_sender_blocked && self.received.is_below(new_limit));

        if should_grant {
            self.last_grant.limit = new_limit;
        }

        should_grant
    }

    /// Returns the number of messages that have been moved into the mailbox.
    pub(in crate::remote) const fn delivered_count(&self) -> u64 {
        self.delivered.messages
    }

    /// Returns a lower bound on the number of messages from this buffer that the actor has handled.
    ///
    /// `delivered` is the number moved into the mailbox. `queued` is the mailbox's total from all
    /// senders, read no earlier than `delivered`, or `None` if the mailbox is not FIFO. `unhandled`
    /// is the number of messages in the mailbox or in progress.
    pub(in crate::remote) fn estimate_handled(
        &mut self,
        delivered: u64,
        queued: Option<u64>,
        unhandled: u64,
    ) -> u64 {
        // Assume that all unhandled messages are from this buffer, except for those delivered
        // before a checkpoint that the actor has passed.
        let mut handled = delivered.saturating_sub(unhandled);
        if let Some(queued) = queued
            && queued.saturating_sub(unhandled) >= self.checkpoint.queued
        {
            handled = handled.max(self.checkpoint.delivered);
            self.checkpoint = Checkpoint { delivered, queued };
        }

        handled
    }

    /// Returns the grant to send to the peer, reporting at least `handled` messages as handled.
    pub(in crate::remote) fn grant(&mut self, handled: u64) -> CreditGrant {
        self.last_grant.handled = handled.max(self.last_grant.handled);
        self.last_grant
    }

    /// Returns the handled count that was last reported to the peer.
    pub(in crate::remote) const fn reported_handled(&self) -> u64 {
        self.last_grant.handled
    }

    /// Returns `true` if every received message was reported to the peer as handled.
    pub(in crate::remote) const fn is_all_reported(&self) -> bool {
        self.last_grant.handled == self.received.messages
    }
}

#[cfg(test)]
mod tests;
