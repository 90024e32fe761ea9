//! A place in a mailbox that somebody of ours waits for, and gives back when given up.

use std::future::poll_fn;

use super::deliver::{Deliver, Undelivered};
use crate::mailbox::{Envelope, RefusalReason, Reservation};

/// A wait for a place, and the place; dropping it gives either back.
pub(crate) struct Permit<'a, M> {
    target: &'a dyn Deliver<M>,
    reservation: Reservation,
}

impl<'a, M> Permit<'a, M> {
    /// One that is waited for whatever the mailbox's policy is.
    pub(crate) fn new(target: &'a dyn Deliver<M>) -> Self {
        let reservation = Reservation::AlwaysWait;
        Self {
            target,
            reservation,
        }
    }

    /// Waits for the place. Without a time-out: who waits has to end with its actor.
    pub(crate) async fn reserve(&mut self) -> Result<(), RefusalReason> {
        poll_fn(|cx| self.target.poll_reserve(&mut self.reservation, cx)).await
    }

    /// Puts a message there; without a place the policy decides.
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
