//! Narrowed references, which reach an actor through one of its protocols.
//!
//! # Design
//!
//! An adapter's conversion cannot be undone, so it reserves a slot first, and takes the mailbox's
//! lock twice. A protocol's message can be taken out of the actor's enum again if it is refused.
//! A narrowed reference therefore wraps it at once, and sends it like any other message.

use std::marker::PhantomData;
use std::sync::Arc;
use std::task::{Context, Poll};

use super::actor_ref::ActorRef;
use super::delivery_traits::{AnyActor, Deliver, Forwarder, Undelivered, map_envelope};
use crate::id::ActorId;
use crate::mailbox::{Envelope, RefusalReason, Reservation};

/// A message type that includes the messages `N` of a protocol. `#[actor(accepts(..))]` implements
/// it.
#[diagnostic::on_unimplemented(
    message = "the actor with the message type `{Self}` does not accept `{N}`",
    label = "this protocol is not listed for the actor",
    note = "list it on the actor's own block, as in `#[actor(accepts(PlayerMsg))]`"
)]
pub trait Accepts<N>: Sized {
    /// Returns the variant that contains `message`.
    fn wrap(message: N) -> Self;

    /// Undoes [`wrap`](Self::wrap). Returns `None` for any other variant.
    fn into_inner(self) -> Option<N>;
}

#[diagnostic::do_not_recommend]
impl<M> Accepts<M> for M {
    #[inline]
    fn wrap(message: M) -> Self {
        message
    }

    fn into_inner(self) -> Option<M> {
        Some(self)
    }
}

/// The messages of a protocol that has none.
struct Unnamed<M>(!, PhantomData<M>);

// With a single implementation, the compiler would infer it for an actor without protocols, and
// report mismatched types instead of the missing `accepts`.
#[diagnostic::do_not_recommend]
impl<M> Accepts<Unnamed<M>> for M {
    fn wrap(message: Unnamed<M>) -> Self {
        message.0
    }

    fn into_inner(self) -> Option<Unnamed<M>> {
        None
    }
}

impl<M: Send + 'static> ActorRef<M> {
    /// Returns a reference to the same actor that accepts only the messages `N` of one of its
    /// protocols.
    ///
    /// The references to all actors that implement a protocol then have one type. Unlike an
    /// [adapter](Self::adapt), the result has the actor's [`id`](Self::id), and is equal to every
    /// other such reference to the actor. This method allocates, but a tell through its result does
    /// not. It works on any reference, also a remote or a sharded one.
    ///
    /// # Examples
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// #[actor]
    /// trait Player {
    ///     fn name(&self) -> String;
    /// }
    ///
    /// struct Bot;
    ///
    /// #[actor(accepts(PlayerMsg))]
    /// impl Bot {}
    ///
    /// #[actor]
    /// impl Player for Bot {
    ///     fn name(&self) -> String {
    ///         "bot".to_owned()
    ///     }
    /// }
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let system = System::new("demo");
    /// let bot = system.spawn("bot", || Bot).await?;
    /// let player: ActorRef<PlayerMsg> = bot.narrow();
    /// assert_eq!(player.name().await?, "bot");
    /// assert_eq!(player, bot.narrow());
    /// # Ok(()) }
    /// ```
    #[must_use]
    #[doc(alias = "recipient", alias = "get_derived")]
    pub fn narrow<N: Send + 'static>(&self) -> ActorRef<N>
    where
        M: Accepts<N>,
    {
        ActorRef::new(Arc::new(Narrowed(Arc::clone(self.inner()))))
    }
}

/// A delivery target for the protocols of an actor whose message type is `M`.
struct Narrowed<M>(Arc<dyn Deliver<M>>);

impl<M: 'static> Forwarder for Narrowed<M> {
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

impl<N, M: Accepts<N> + 'static> Deliver<N> for Narrowed<M> {
    fn push(&self, envelope: Envelope<N>) -> Result<(), Undelivered<N>> {
        self.0
            .push(map_envelope(envelope, M::wrap))
            .map_err(restore)
    }

    fn push_cooperative(&self, envelope: Envelope<N>) -> Result<(), Undelivered<N>> {
        let envelope = map_envelope(envelope, M::wrap);
        self.0.push_cooperative(envelope).map_err(restore)
    }

    fn tell(&self, message: N) -> Result<(), Undelivered<N>> {
        self.0.tell(M::wrap(message)).map_err(restore)
    }

    fn poll_reserve(
        &self,
        reservation: &mut Reservation,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), RefusalReason>> {
        self.0.poll_reserve(reservation, cx)
    }

    fn push_reserved(
        &self,
        reservation: &mut Reservation,
        envelope: Envelope<N>,
    ) -> Result<(), Undelivered<N>> {
        let envelope = map_envelope(envelope, M::wrap);
        self.0.push_reserved(reservation, envelope).map_err(restore)
    }

    fn release(&self, reservation: &mut Reservation) {
        self.0.release(reservation);
    }

    #[cfg(feature = "remote")]
    fn reliable(&self) -> Option<Arc<dyn Deliver<N>>> {
        Some(Arc::new(Self(self.0.reliable()?)))
    }

    #[cfg(feature = "remote")]
    fn is_remote(&self) -> bool {
        self.0.is_remote()
    }

    #[cfg(feature = "remote")]
    fn narrowed_from(&self) -> Option<&dyn AnyActor> {
        Some(self.0.narrowed_from().unwrap_or(&*self.0))
    }

    #[cfg(feature = "remote")]
    fn encode_error(&self) -> Option<&str> {
        self.0.encode_error()
    }
}

/// Gives a refused message the type with which it was sent.
#[cold]
fn restore<N, M: Accepts<N>>(undelivered: Undelivered<M>) -> Undelivered<N> {
    undelivered.map(|message| {
        message
            .into_inner()
            .expect("a target refuses the message that it was given")
    })
}
