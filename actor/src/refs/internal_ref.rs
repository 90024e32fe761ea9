//! [`InternalRef`]: a reference whose messages count as the actor's own, whoever sends them.

use std::sync::Arc;
use std::task::{Context, Poll};

use super::current_actor;
use super::delivery_traits::{AnyActor, Deliver, Forwarder, Undelivered};
use crate::id::ActorId;
use crate::mailbox::{Envelope, RefusalReason, Reservation};

/// The delivery target behind [`Context::internal_ref`](crate::Context::internal_ref).
pub(crate) struct InternalRef<M>(pub(crate) Arc<dyn Deliver<M>>);

impl<M: 'static> InternalRef<M> {
    /// Runs `send` as if it were in a task that the actor awaits.
    fn on_behalf_of_actor<T>(&self, send: impl FnOnce() -> T) -> T {
        let mut owner = Some(self.target_arc());
        current_actor::enter(&mut None, || current_actor::enter_task(&mut owner, send))
    }
}

impl<M: 'static> Forwarder for InternalRef<M> {
    fn own_id(&self) -> ActorId {
        self.0.id()
    }

    fn target(&self) -> &dyn AnyActor {
        &*self.0
    }

    fn target_arc(&self) -> Arc<dyn AnyActor> {
        Arc::clone(&self.0) as _
    }
}

impl<M: 'static> Deliver<M> for InternalRef<M> {
    fn push(&self, envelope: Envelope<M>) -> Result<(), Undelivered<M>> {
        self.on_behalf_of_actor(|| self.0.push(envelope))
    }

    fn push_cooperative(&self, envelope: Envelope<M>) -> Result<(), Undelivered<M>> {
        self.on_behalf_of_actor(|| self.0.push_cooperative(envelope))
    }

    fn poll_reserve(
        &self,
        reservation: &mut Reservation,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), RefusalReason>> {
        self.on_behalf_of_actor(|| self.0.poll_reserve(reservation, cx))
    }

    fn push_reserved(
        &self,
        reservation: &mut Reservation,
        envelope: Envelope<M>,
    ) -> Result<(), Undelivered<M>> {
        self.on_behalf_of_actor(|| self.0.push_reserved(reservation, envelope))
    }

    fn release(&self, reservation: &mut Reservation) {
        self.0.release(reservation);
    }
}
