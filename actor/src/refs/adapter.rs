//! Message adapters, which convert a message once a mailbox slot is reserved for it.

use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use greenroom_resilience::logging;

use super::actor_ref::ActorRef;
use super::delivery_traits::{AnyActor, Deliver, Forwarder, Undelivered};
use crate::dead_letters::DeadLetterReason;
use crate::failure::{Failure, catch_panic};
use crate::id::ActorId;
use crate::mailbox::{Envelope, RefusalReason, Refused, Reservation, must_yield};

impl<M: Send + 'static> ActorRef<M> {
    /// Returns a reference to the same actor that accepts messages of type `N`, and converts each
    /// with `convert`.
    ///
    /// Use it to give an actor to code that sends plain values, such as a topic. For messages that
    /// several actor types share, see [`narrow`](Self::narrow). It works on any reference, also a
    /// remote or an adapted one. Watching or stopping the adapter watches or stops the actor.
    ///
    /// `convert` runs in the sender's task, after a mailbox slot has been reserved, so a refused
    /// message is returned unconverted. A full mailbox that waits or rejects therefore does so even
    /// if it could [coalesce](crate::MailboxConfig::coalesce) the message. If `convert` panics, the
    /// send fails with [`SendError::Lost`](crate::SendError::Lost).
    ///
    /// Each call returns a distinct reference that does not compare equal to earlier ones. Clone an
    /// adapter instead of creating one per message.
    ///
    /// # Examples
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// #[derive(Default)]
    /// struct Till(u64);
    ///
    /// #[actor]
    /// impl Till {
    ///     #[message]
    ///     fn add(&mut self, cents: u64) {
    ///         self.0 += cents;
    ///     }
    ///
    ///     #[message]
    ///     fn total(&mut self) -> u64 {
    ///         self.0
    ///     }
    /// }
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let system = System::new("demo");
    /// let till = system.spawn("till", Till::default).await?;
    /// let payments: ActorRef<u64> = till.adapt(TillMsg::Add);
    /// payments.tell(250).await?;
    /// assert_eq!(till.total().await?, 250);
    /// # Ok(()) }
    /// ```
    #[must_use]
    #[doc(alias = "messageAdapter")]
    pub fn adapt<N: Send + 'static>(
        &self,
        convert: impl Fn(N) -> M + Send + Sync + 'static,
    ) -> ActorRef<N> {
        let target = Arc::clone(self.inner());
        let id = target.environment().next_id();
        let convert = move |message| Ok(convert(message));
        ActorRef::new(Arc::new(Adapter::new(id, target, convert, Arc::default())))
    }
}

/// A delivery target that converts messages of type `N` for an actor that accepts `M`.
pub(crate) struct Adapter<N, M, F> {
    id: ActorId,
    target: Arc<dyn Deliver<M>>,
    convert: Arc<F>,
    /// A token whose reference count tracks the actor's live adapters.
    _count_token: Arc<()>,
    _from: std::marker::PhantomData<fn(N)>,
}

impl<N, M, F: Fn(N) -> Result<M, Failure>> Adapter<N, M, F> {
    pub(crate) fn new(
        id: ActorId,
        target: Arc<dyn Deliver<M>>,
        convert: F,
        count_token: Arc<()>,
    ) -> Self {
        Self {
            id,
            target,
            convert: Arc::new(convert),
            _count_token: count_token,
            _from: std::marker::PhantomData,
        }
    }
}

impl<N, M, F> Forwarder for Adapter<N, M, F>
where
    F: Fn(N) -> Result<M, Failure> + Send + Sync,
{
    fn own_id(&self) -> ActorId {
        self.id
    }

    fn target(&self) -> &dyn AnyActor {
        &*self.target
    }

    fn target_arc(&self) -> Arc<dyn AnyActor> {
        Arc::clone(&self.target) as _
    }
}

impl<N, M, F> Deliver<N> for Adapter<N, M, F>
where
    N: Send + 'static,
    M: 'static,
    F: Fn(N) -> Result<M, Failure> + Send + Sync + 'static,
{
    fn push(&self, envelope: Envelope<N>) -> Result<(), Undelivered<N>> {
        let mut reservation = Reservation::Idle;
        let mut cx = Context::from_waker(Waker::noop());
        let reason = match self.target.poll_reserve(&mut reservation, &mut cx) {
            // A mailbox that drops new messages never returns them to the sender, and may still
            // coalesce this one.
            Poll::Ready(Ok(()) | Err(RefusalReason::Overflow)) => {
                return self.push_reserved(&mut reservation, envelope);
            }
            Poll::Ready(Err(reason)) => reason,
            Poll::Pending => {
                self.target.release(&mut reservation);
                RefusalReason::Full { may_wait: true }
            }
        };

        Err(Refused { envelope, reason }.into())
    }

    fn push_cooperative(&self, envelope: Envelope<N>) -> Result<(), Undelivered<N>> {
        // The overflow policy is not visible here, so always check the cooperative budget. The
        // extra cost is acceptable on this uncommon path.
        if must_yield() {
            let reason = RefusalReason::MustYield;
            return Err(Refused { envelope, reason }.into());
        }

        self.push(envelope)
    }

    fn poll_reserve(
        &self,
        reservation: &mut Reservation,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), RefusalReason>> {
        self.target.poll_reserve(reservation, cx)
    }

    fn push_reserved(
        &self,
        reservation: &mut Reservation,
        envelope: Envelope<N>,
    ) -> Result<(), Undelivered<N>> {
        let Envelope {
            message,
            attachment,
        } = envelope;

        let converted = match catch_panic(|| (self.convert)(message)).flatten() {
            Ok(message) => Envelope {
                message,
                attachment: attachment.clone(),
            },
            Err(failure) => {
                self.target.release(reservation);
                logging::error!(target = %self.path(), %failure, "adapter conversion failed");
                return self.record_lost(attachment.as_deref(), RefusalReason::Unprocessable);
            }
        };

        match self.target.push_reserved(reservation, converted) {
            Ok(()) => Ok(()),
            Err(Undelivered::Lost(reason)) => Err(Undelivered::Lost(reason)),
            // The conversion cannot be reversed to return the message, so record a dead letter.
            Err(Undelivered::Refused(refused)) => {
                self.record_lost(attachment.as_deref(), refused.reason)
            }
        }
    }

    fn release(&self, reservation: &mut Reservation) {
        self.target.release(reservation);
    }

    #[cfg(feature = "remote")]
    fn reliable(&self) -> Option<Arc<dyn Deliver<N>>> {
        let target = self.target.reliable()?;
        Some(Arc::new(Self {
            id: self.id,
            target,
            convert: Arc::clone(&self.convert),
            _count_token: Arc::clone(&self._count_token),
            _from: std::marker::PhantomData,
        }))
    }

    #[cfg(feature = "remote")]
    fn is_remote(&self) -> bool {
        self.target.is_remote()
    }

    #[cfg(feature = "remote")]
    fn encode_error(&self) -> Option<&str> {
        self.target.encode_error()
    }
}

impl<N, M, F> Adapter<N, M, F>
where
    N: Send + 'static,
    F: Fn(N) -> Result<M, Failure> + Send + Sync,
{
    fn record_lost(
        &self,
        attachment: Option<&dyn crate::mailbox::Attachment>,
        reason: RefusalReason,
    ) -> Result<(), Undelivered<N>> {
        if let Some(attachment) = attachment {
            attachment.on_refused(reason);
        }

        let variant = std::any::type_name::<N>();
        let dead_letters = &self.environment().dead_letters;
        dead_letters.record(|| self.path(), variant, DeadLetterReason::Lost, None::<N>);
        Err(Undelivered::Lost(reason))
    }
}
