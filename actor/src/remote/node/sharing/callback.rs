//! A reference whose messages are handled at once, in the task that delivers them.

use std::sync::Arc;
use std::task::{Context, Poll};

use crate::id::ActorId;
use crate::mailbox::{Envelope, RefusalReason, Refused, Reservation};
use crate::refs::{ActorRef, AnyActor, Deliver, Forwarder, Undelivered};

/// Returns a reference that passes each message to `handle`, which must be quick.
///
/// It terminates with `owner`, but does not wait behind the messages in that actor's mailbox.
pub(super) fn callback<M: Send + 'static>(
    owner: Arc<dyn AnyActor>,
    handle: impl Fn(M) + Send + Sync + 'static,
) -> ActorRef<M> {
    ActorRef::new(Arc::new(Callback {
        id: owner.environment().next_id(),
        owner,
        handle: Box::new(handle),
    }))
}

struct Callback<M> {
    id: ActorId,
    owner: Arc<dyn AnyActor>,
    handle: Box<dyn Fn(M) + Send + Sync>,
}

impl<M> Forwarder for Callback<M> {
    fn own_id(&self) -> ActorId {
        self.id
    }

    fn target(&self) -> &dyn AnyActor {
        &*self.owner
    }

    fn target_arc(&self) -> Arc<dyn AnyActor> {
        Arc::clone(&self.owner)
    }
}

impl<M> Deliver<M> for Callback<M> {
    fn push(&self, envelope: Envelope<M>) -> Result<(), Undelivered<M>> {
        if self.owner.is_stopped() {
            let reason = RefusalReason::Stopped;
            return Err(Refused { envelope, reason }.into());
        }

        (self.handle)(envelope.message);
        Ok(())
    }

    fn poll_reserve(
        &self,
        _reservation: &mut Reservation,
        _cx: &mut Context<'_>,
    ) -> Poll<Result<(), RefusalReason>> {
        Poll::Ready(Ok(()))
    }

    fn push_reserved(
        &self,
        _reservation: &mut Reservation,
        envelope: Envelope<M>,
    ) -> Result<(), Undelivered<M>> {
        self.push(envelope)
    }

    fn release(&self, _reservation: &mut Reservation) {}
}
