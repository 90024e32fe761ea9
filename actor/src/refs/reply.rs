//! [`Reply`]: the one-shot reply channel that an ask carries inside its message.

use std::fmt;
use std::sync::Arc;

use futures::future::BoxFuture;

use super::error::AskError;
use super::reply_slot::{ReplySink, ReplySlot};

/// The one-shot channel for replying to an ask.
///
/// A `Reply` is an ordinary value: a handler can reply immediately, store it and reply later, or
/// forward it to another actor.
///
/// Dropping it without replying fails the ask with [`AskError::NoReply`](crate::AskError::NoReply),
/// or with `Failed` or `Killed` if the handler fails or is killed in the same poll. This also
/// applies to a `Reply` stored in the actor's state when that instance stops, and to one in a
/// stashed message when the actor terminates.
///
/// ```
/// use greenroom::Reply;
///
/// enum Msg {
///     Get(Reply<u64>),
/// }
/// # fn handle(msg: Msg) {
/// match msg {
///     Msg::Get(reply) => reply.send(42),
/// }
/// # }
/// ```
#[must_use = "dropping a `Reply` fails the ask with `AskError::NoReply`"]
#[doc(alias = "ReplyTo")]
pub struct Reply<R>(Option<Arc<ReplySlot<R>>>);

impl<R> Reply<R> {
    pub(crate) fn new(slot: Arc<ReplySlot<R>>) -> Self {
        Self(Some(slot))
    }

    /// Creates a reply that no caller waits for, so that a message with a `Reply` can be told or
    /// set as a timer. Its value is dropped, and [`is_awaited`](Self::is_awaited) returns `false`.
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # enum WriterMsg { Flush(Reply<usize>) }
    /// # async fn demo(writer: ActorRef<WriterMsg>) -> Result<(), SendError<WriterMsg>> {
    /// writer.tell(WriterMsg::Flush(Reply::ignored())).await?;
    /// # Ok(()) }
    /// ```
    pub fn ignored() -> Self {
        Self(None)
    }

    /// Sends `value` to the caller. If the caller is no longer waiting, `value` is dropped.
    pub fn send(self, value: R) {
        drop(self.try_send(value));
    }

    /// Sends `value` to the caller, or returns it if the caller is no longer waiting.
    ///
    /// # Errors
    ///
    /// Returns `value` if the ask has timed out or its future was dropped.
    pub fn try_send(mut self, value: R) -> Result<(), R> {
        match self.0.take() {
            Some(slot) => slot.send(value),
            None => Err(value),
        }
    }

    /// Returns whether the caller is still waiting. A long computation can check this to stop
    /// early. A caller on another node counts as waiting until its ask times out or that node is
    /// lost.
    #[must_use]
    pub fn is_awaited(&self) -> bool {
        self.0.as_ref().is_some_and(|slot| slot.is_open())
    }

    /// Completes when the caller stops waiting, because its ask has timed out or was dropped.
    ///
    /// Another node does not report a dropped ask. For a caller there, this completes when the ask
    /// times out or the node is lost.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    ///
    /// # Examples
    ///
    /// ```
    /// # use greenroom::Reply;
    /// # async fn search() -> u64 { 7 }
    /// # async fn demo(mut reply: Reply<u64>) {
    /// tokio::select! {
    ///     found = search() => reply.send(found),
    ///     () = reply.closed() => {}
    /// }
    /// # }
    /// ```
    pub async fn closed(&mut self) {
        if let Some(slot) = &self.0 {
            slot.closed().await;
        }
    }

    /// Declares that the running handler passes this reply on, for example to a task or another
    /// actor. The caller then does not wait for that handler, so the handler can ask the caller
    /// without [`AskError::Cycle`].
    ///
    /// [`#[actor]`](macro@crate::actor) calls this for each method that takes a `Reply`.
    pub fn defer(&self) {
        if let Some(slot) = &self.0 {
            slot.defer();
        }
    }

    /// Returns a `Reply<N>` that converts its value with `convert` and sends the result to the
    /// original caller. Use this to translate a message that contains a reply into another message
    /// type.
    ///
    /// ```
    /// # use greenroom::Reply;
    /// # fn demo(reply: Reply<String>) {
    /// let number: Reply<u64> = reply.adapt(|n: u64| n.to_string());
    /// number.send(7); // The caller receives "7".
    /// # }
    /// ```
    pub fn adapt<N: Send + 'static>(self, convert: impl FnOnce(N) -> R + Send + 'static) -> Reply<N>
    where
        R: Send + 'static,
    {
        if self.0.is_none() {
            return Reply::ignored();
        }

        let (adapted, _slot) = Reply::with_sink(AdaptedReply {
            reply: self,
            convert,
        });
        adapted
    }

    /// Creates a reply that forwards its result to `sink`. Also returns the ask's shared state, to
    /// be enqueued with the message so that the mailbox can report whether it was handled.
    pub(crate) fn with_sink(sink: impl ReplySink<R> + 'static) -> (Self, Arc<ReplySlot<R>>) {
        let slot = Arc::new(ReplySlot::with_sink(Some(Box::new(sink))));
        (Self::new(Arc::clone(&slot)), slot)
    }

    /// Returns the state shared with the ask's caller, or `None` if this reply has no caller.
    #[cfg(feature = "remote")]
    pub(crate) fn slot(&self) -> Option<&Arc<ReplySlot<R>>> {
        self.0.as_ref()
    }
}

/// The destination of an adapted `Reply`: converts the reply value with `convert` and sends it
/// through the original `Reply`.
struct AdaptedReply<R, C> {
    reply: Reply<R>,
    convert: C,
}

impl<N, R: Send + 'static, C: FnOnce(N) -> R + Send> ReplySink<N> for AdaptedReply<R, C> {
    fn forward(self: Box<Self>, result: Result<N, AskError>) {
        let Self { mut reply, convert } = *self;
        match result {
            Ok(value) => reply.send(convert(value)),
            // The adapted reply was dropped, so drop the original too.
            Err(AskError::NoReply) => drop(reply),
            Err(error) => {
                if let Some(slot) = reply.0.take() {
                    slot.fail(error);
                }
            }
        }
    }

    fn is_awaited(&self) -> bool {
        self.reply.is_awaited()
    }

    fn closed(&self) -> BoxFuture<'static, ()> {
        let slot = self.reply.0.clone();
        Box::pin(async move {
            if let Some(slot) = slot {
                slot.closed().await;
            }
        })
    }
}

impl<R> Drop for Reply<R> {
    #[inline]
    fn drop(&mut self) {
        if let Some(slot) = &self.0 {
            slot.on_reply_dropped();
        }
    }
}

impl<R> fmt::Debug for Reply<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reply")
            .field("is_awaited", &self.is_awaited())
            .finish()
    }
}
