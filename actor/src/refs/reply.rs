//! The reply: where the answer to an ask goes, as an ordinary value inside the message.

use std::fmt;
use std::sync::Arc;

use super::error::AskError;
use super::reply_slot::{ReplySink, ReplySlot};

/// Where the answer to one ask goes.
///
/// It is a value like any other: a handler can answer at once, keep it and answer later, or send it
/// on to another actor who answers. Dropped without an answer it ends the ask with
/// [`AskError::NoReply`](crate::AskError::NoReply), or with `Failed` or `Killed` when its handler
/// ends so in the same poll. So does a reply that an instance has kept, or that is in a stashed
/// message, when the instance (for the stash: the actor) ends.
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
#[must_use = "an ask whose reply is dropped ends with AskError::NoReply"]
#[doc(alias = "ReplyTo")]
pub struct Reply<R>(Option<Arc<ReplySlot<R>>>);

impl<R> Reply<R> {
    pub(crate) fn new(slot: Arc<ReplySlot<R>>) -> Self {
        Self(Some(slot))
    }

    /// For a message that is not sent: nobody waits.
    pub(crate) fn detached() -> Self {
        Self(None)
    }

    /// Answers. When the asker has given up meanwhile, the answer is dropped.
    pub fn send(self, value: R) {
        drop(self.try_send(value));
    }

    /// Answers, or gives the answer back when nobody waits for it any more.
    ///
    /// # Errors
    ///
    /// The answer, when the asker's time-out has passed or its future was dropped.
    pub fn try_send(mut self, value: R) -> Result<(), R> {
        match self.0.take() {
            Some(slot) => slot.send(value),
            None => Err(value),
        }
    }

    /// Whether somebody still waits for the answer; a long computation may ask before it goes on.
    #[must_use]
    pub fn is_awaited(&self) -> bool {
        self.0.as_ref().is_some_and(|slot| slot.is_open())
    }

    /// A reply for answers of another type, each of which is converted for who waits: so a message
    /// can be made of another one with its reply.
    ///
    /// ```
    /// # use greenroom::Reply;
    /// # fn demo(reply: Reply<String>) {
    /// let number: Reply<u64> = reply.adapt(|n: u64| n.to_string());
    /// number.send(7); // Who waits gets "7".
    /// # }
    /// ```
    pub fn adapt<N: Send + 'static>(self, convert: impl FnOnce(N) -> R + Send + 'static) -> Reply<N>
    where
        R: Send + 'static,
    {
        if self.0.is_none() {
            return Reply::detached();
        }
        let reply = self;
        Reply::with_sink(AdaptedReply { reply, convert }).0
    }

    /// A reply whose answer goes to `port`, and the slot that a mailbox is to keep beside it.
    pub(crate) fn with_sink(sink: impl ReplySink<R> + 'static) -> (Self, Arc<ReplySlot<R>>) {
        let slot = Arc::new(ReplySlot::with_sink(Some(Box::new(sink))));
        (Self::new(Arc::clone(&slot)), slot)
    }

    /// Where the answer is waited for.
    #[cfg(feature = "remote")]
    pub(crate) fn slot(&self) -> Option<&Arc<ReplySlot<R>>> {
        self.0.as_ref()
    }
}

/// Hands answers on that were converted.
struct AdaptedReply<R, C> {
    reply: Reply<R>,
    convert: C,
}

impl<N, R: Send, C: FnOnce(N) -> R + Send> ReplySink<N> for AdaptedReply<R, C> {
    fn forward(self: Box<Self>, result: Result<N, AskError>) {
        let Self { mut reply, convert } = *self;
        match result {
            Ok(value) => reply.send(convert(value)),
            // It was dropped, and so is this one.
            Err(AskError::NoReply) => drop(reply),
            Err(error) => drop(reply.0.take().map(|slot| slot.fail(error))),
        }
    }

    fn is_awaited(&self) -> bool {
        self.reply.is_awaited()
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
