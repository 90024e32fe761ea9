//! [`Permit`]: a mailbox slot reservation for senders inside the runtime.
//!
//! # Design
//!
//! Task results, stream items and receptionist listings wait for capacity regardless of the
//! overflow policy. Dropping them would leave an actor waiting forever for a result, lose stream
//! items instead of applying backpressure, or leave a subscriber with a stale listing.

use std::future::poll_fn;

use super::delivery_traits::{Deliver, Undelivered};
use crate::mailbox::{Envelope, RefusalReason, Reservation};

/// A pending or granted reservation of a mailbox slot, released on drop.
pub(crate) struct Permit<'a, M> {
    target: &'a dyn Deliver<M>,
    reservation: Reservation,
}

impl<'a, M> Permit<'a, M> {
    /// Creates a permit that waits for a slot regardless of the mailbox's overflow policy.
    pub(crate) fn new(target: &'a dyn Deliver<M>) -> Self {
        Self {
            target,
            reservation: Reservation::AlwaysWait,
        }
    }

    /// Waits until mailbox capacity for one message is reserved. There is no timeout, so a task
    /// that calls this on behalf of an actor must be canceled when that actor stops.
    pub(crate) async fn reserve(&mut self) -> Result<(), RefusalReason> {
        poll_fn(|cx| self.target.poll_reserve(&mut self.reservation, cx)).await
    }

    /// Enqueues the message into the reserved slot. If no slot was granted, the overflow policy
    /// applies.
    pub(crate) fn push(mut self, envelope: Envelope<M>) -> Result<(), Undelivered<M>> {
        if self.reservation == Reservation::Granted {
            self.target.push_reserved(&mut self.reservation, envelope)
        } else {
            self.target.push(envelope)
        }
    }
}

impl<M> Drop for Permit<'_, M> {
    fn drop(&mut self) {
        self.target.release(&mut self.reservation);
    }
}
