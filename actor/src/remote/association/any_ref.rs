//! [`AnyRef`]: a local reference that can be recovered with its own type, or with a protocol's.

use std::any::Any;

use crate::refs::{Accepts, ActorRef};

/// A function that narrows an `ActorRef` of one message type to one of its protocols.
pub type Narrowing = fn(&dyn Any) -> Option<Box<dyn Any>>;

/// The [`Narrowing`] from `M` to `N`.
pub fn narrow_any<M, N>(actor: &dyn Any) -> Option<Box<dyn Any>>
where
    M: Accepts<N> + Send + 'static,
    N: Send + 'static,
{
    let actor = actor.downcast_ref::<ActorRef<M>>()?;
    Some(Box::new(actor.narrow::<N>()))
}

/// An `ActorRef` with its message type erased.
pub(in crate::remote) struct AnyRef {
    pub(in crate::remote) actor: Box<dyn Any>,
    /// One function for each protocol that other nodes may use.
    pub(in crate::remote) narrowings: &'static [Narrowing],
}

impl AnyRef {
    /// Returns the reference, if `M` is its message type or that of one of its protocols.
    pub(in crate::remote) fn downcast<M: 'static>(self) -> Option<ActorRef<M>> {
        let actor = self.find(|actor| actor.is::<ActorRef<M>>())?;
        actor.downcast().ok().map(|actor| *actor)
    }

    fn find(self, has_type: fn(&dyn Any) -> bool) -> Option<Box<dyn Any>> {
        if has_type(&*self.actor) {
            return Some(self.actor);
        }

        self.narrowings
            .iter()
            .filter_map(|narrow| narrow(&*self.actor))
            .find(|narrowed| has_type(&**narrowed))
    }
}
