//! [`AnyRef`]: a reference that can be exported, and recovered with its own type or a protocol's.

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use super::Association;
use super::exports::AnyInboundQueue;
use super::target::Target;
use crate::refs::{ActorRef, AnyActor};
use crate::remote::wire::ExportId;

/// A function that narrows an `ActorRef` of one message type to one of its protocols.
pub type Narrowing = fn(&dyn Any) -> Option<AnyRef>;

/// An `ActorRef` whose messages are remote.
pub(in crate::remote) trait Exportable: Any + Send + Sync {
    fn port(&self) -> &dyn AnyActor;

    /// Returns the actor that handles the messages, without any adapter.
    fn owner(&self) -> Arc<dyn AnyActor>;

    /// Returns the reference from which this one was narrowed, if any.
    fn narrowed_from(&self) -> Option<&dyn AnyActor>;

    /// Returns the fingerprint of the message type.
    fn fingerprint(&self) -> u64;

    /// Returns one function for each protocol that other nodes may use.
    fn narrowings(&self) -> &'static [Narrowing];

    /// Creates the queue through which the peer's messages reach the actor.
    fn inbound_queue(
        &self,
        association: &Arc<Association>,
        export_id: ExportId,
    ) -> Arc<dyn AnyInboundQueue>;

    fn to_any_ref(&self) -> AnyRef;
}

impl dyn Exportable {
    /// Returns the reference as it was before any narrowing.
    pub(super) fn original(&self) -> &dyn AnyActor {
        self.narrowed_from().unwrap_or_else(|| self.port())
    }

    /// Returns where the messages go, if the reference was received from a peer.
    pub(super) fn remote_target(&self) -> Option<&Target> {
        self.original().remote_target()?.downcast_ref()
    }
}

/// An `ActorRef` with its message type erased.
#[derive(Clone)]
pub struct AnyRef(Arc<dyn Exportable>);

impl AnyRef {
    pub(in crate::remote) fn new(actor: impl Exportable) -> Self {
        Self(Arc::new(actor))
    }

    pub(super) fn get(&self) -> &dyn Exportable {
        &*self.0
    }

    /// Returns the reference, if `M` is its message type or that of one of its protocols.
    pub(in crate::remote) fn downcast<M: 'static>(&self) -> Option<ActorRef<M>> {
        let found = self.find(&|actor| (actor as &dyn Any).is::<ActorRef<M>>())?;
        (found.get() as &dyn Any).downcast_ref().cloned()
    }

    /// Returns the reference or one of its narrowed forms, whichever `is_wanted`.
    pub(super) fn find(&self, is_wanted: &dyn Fn(&dyn Exportable) -> bool) -> Option<Self> {
        let actor = self.get();
        if is_wanted(actor) {
            return Some(self.clone());
        }

        actor
            .narrowings()
            .iter()
            .filter_map(|narrow| narrow(actor))
            .find(|narrowed| is_wanted(narrowed.get()))
    }
}

impl fmt::Debug for AnyRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("AnyRef")
            .field(&self.0.port().path())
            .finish()
    }
}
