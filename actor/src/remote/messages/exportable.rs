//! Erases the message type of a reference, so that the code that exports it is compiled only once.

use std::any::Any;
use std::sync::Arc;

use super::remote_message::{RemoteMessage, fingerprint};
use crate::refs::{Accepts, ActorRef, AnyActor};
use crate::remote::association::Association;
use crate::remote::association::any_ref::{AnyRef, Exportable, Narrowing};
use crate::remote::association::exports::AnyInboundQueue;
use crate::remote::inbound_queue::InboundQueue;
use crate::remote::wire::ExportId;

/// The [`Narrowing`] from `M` to `N`.
pub fn narrow_any<M, N>(actor: &dyn Any) -> Option<AnyRef>
where
    M: Accepts<N> + Send + 'static,
    N: RemoteMessage,
{
    let actor = actor.downcast_ref::<ActorRef<M>>()?;
    Some(AnyRef::new(actor.narrow::<N>()))
}

impl<M: RemoteMessage> Exportable for ActorRef<M> {
    fn port(&self) -> &dyn AnyActor {
        &**self.inner()
    }

    fn owner(&self) -> Arc<dyn AnyActor> {
        self.to_any_actor().into_owner()
    }

    fn narrowed_from(&self) -> Option<&dyn AnyActor> {
        self.inner().narrowed_from()
    }

    fn fingerprint(&self) -> u64 {
        fingerprint::<M>()
    }

    fn narrowings(&self) -> &'static [Narrowing] {
        M::NARROWINGS
    }

    fn inbound_queue(
        &self,
        association: &Arc<Association>,
        export_id: ExportId,
    ) -> Arc<dyn AnyInboundQueue> {
        InboundQueue::new(association, export_id, self)
    }

    fn to_any_ref(&self) -> AnyRef {
        AnyRef::new(self.clone())
    }
}
