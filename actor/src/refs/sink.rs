//! Adapts an actor reference to `futures::Sink`, for forwarding a stream to an actor.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures::Sink;
use tokio::task::coop;

use super::actor_ref::ActorRef;
use super::current_actor;
use super::delivery_traits::{Deliver, Undelivered};
use super::error::SendError;
use crate::mailbox::{Envelope, RefusalReason, Refused, Reservation};

/// A [`Sink`] that sends items to an actor's mailbox. See [`ActorRef::sink`].
///
/// The sink reserves at most one mailbox slot, and releases it when dropped.
pub struct ActorSink<M> {
    target: Arc<dyn Deliver<M>>,
    reservation: Reservation,
}

impl<M: Send + 'static> ActorRef<M> {
    /// Returns a [`Sink`] that waits for mailbox capacity before it accepts an item. Unlike
    /// [`tell`](Self::tell), it has no timeout and waits as long as the actor is alive.
    ///
    /// # Errors
    ///
    /// The sink fails with a [`SendError`], which contains the item. A handler that fills its own
    /// mailbox gets [`SendError::SelfFull`].
    ///
    /// # Cancel safety
    ///
    /// If a `send` is dropped before it completes, its item has either been enqueued or dropped.
    /// The sink keeps a reserved slot for the next item.
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// use futures::{SinkExt, StreamExt, stream};
    /// # async fn demo(log: ActorRef<u64>) -> Result<(), SendError<u64>> {
    /// stream::iter(0..100u64).map(Ok).forward(log.sink()).await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn sink(&self) -> ActorSink<M> {
        ActorSink {
            target: Arc::clone(self.inner()),
            reservation: Reservation::Idle,
        }
    }
}

impl<M> Unpin for ActorSink<M> {}

impl<M: Send + 'static> Sink<M> for ActorSink<M> {
    type Error = SendError<M>;

    fn poll_ready(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        let this = &mut *self;
        // Consume cooperative budget, or a mailbox that never blocks would starve other tasks.
        let budget = ready!(coop::poll_proceed(cx));
        let reserved = this.target.poll_reserve(&mut this.reservation, cx);
        if reserved.is_pending() {
            if !current_actor::is(&*this.target) {
                return Poll::Pending;
            }

            // A handler would wait for its own mailbox forever.
            this.release();
        }

        // Without a slot, `start_send` refuses or drops the item, which is not known here.
        budget.made_progress();
        Poll::Ready(Ok(()))
    }

    fn start_send(mut self: Pin<&mut Self>, message: M) -> Result<(), Self::Error> {
        let this = &mut *self;
        let envelope = Envelope::new(message);
        let result = if this.reservation == Reservation::Granted {
            this.target.push_reserved(&mut this.reservation, envelope)
        } else {
            this.target.push(envelope)
        };

        result.map_err(|undelivered| match undelivered {
            Undelivered::Refused(Refused {
                envelope,
                reason: RefusalReason::Full { may_wait: true },
            }) if current_actor::is(&*this.target) => SendError::SelfFull(envelope.message),
            other => other.into(),
        })
    }

    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(
        mut self: Pin<&mut Self>,
        _cx: &mut Context<'_>,
    ) -> Poll<Result<(), Self::Error>> {
        self.release();
        Poll::Ready(Ok(()))
    }
}

impl<M> ActorSink<M> {
    fn release(&mut self) {
        if self.reservation != Reservation::Idle {
            self.target.release(&mut self.reservation);
        }
    }
}

impl<M> Drop for ActorSink<M> {
    fn drop(&mut self) {
        self.release();
    }
}

impl<M> fmt::Debug for ActorSink<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ActorSink")
            .field("target", &self.target.path())
            .finish_non_exhaustive()
    }
}
