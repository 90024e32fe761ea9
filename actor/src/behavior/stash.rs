//! The stash, which defers messages until the actor is ready to handle them.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use super::actor::Actor;
use super::context::Context;
use crate::mailbox::{Attachment, Envelope};

/// The default stash capacity, in messages. Equal to the default mailbox capacity.
const DEFAULT_CAPACITY: usize = 1_024;

/// A bounded FIFO buffer of deferred messages.
pub(crate) struct Stash<M> {
    messages: VecDeque<Envelope<M>>,
    /// The position of the message that is being handled, if its handler has stashed it.
    current_position: Option<StashPosition>,
    capacity: usize,
}

/// The position of a message that was stashed.
#[derive(Debug, Clone, Copy)]
enum StashPosition {
    /// The message is in the stash, at this index.
    Stashed(usize),
    /// The message was unstashed and is at this index in the actor's batch of dequeued messages.
    Unstashed(usize),
}

impl<M> Default for Stash<M> {
    fn default() -> Self {
        Self {
            messages: VecDeque::new(),
            current_position: None,
            capacity: DEFAULT_CAPACITY,
        }
    }
}

impl<M> Stash<M> {
    /// Removes and returns all messages, oldest first.
    pub(crate) fn take(&mut self) -> VecDeque<Envelope<M>> {
        // Unstashing puts these messages at the front of the batch, ahead of any that were
        // unstashed before.
        self.current_position = self.current_position.map(|position| match position {
            StashPosition::Stashed(index) => StashPosition::Unstashed(index),
            StashPosition::Unstashed(index) => {
                StashPosition::Unstashed(index + self.messages.len())
            }
        });

        std::mem::take(&mut self.messages)
    }
}

/// The error returned by [`Context::stash`] when the stash is full. Contains the rejected message.
#[non_exhaustive]
pub struct StashFull<M> {
    /// The message that was not stashed.
    pub message: M,
}

impl<M> fmt::Display for StashFull<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("cannot stash message: the stash is full")
    }
}

impl<M> fmt::Debug for StashFull<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StashFull")
    }
}

impl<M> std::error::Error for StashFull<M> {}

impl<A: Actor> Context<A> {
    /// Defers `message` until [`unstash_all`](Self::unstash_all) is called.
    ///
    /// The stash belongs to the actor, not to the instance. On a restart, stashed messages return
    /// to the front of the mailbox; on termination, they become dead letters. An `ask` whose
    /// message is stashed keeps waiting until its timeout, and returns
    /// [`NoReply`](crate::AskError::NoReply) if the actor terminates.
    ///
    /// The first message that a handler stashes is assumed to be the one that it received. That
    /// message keeps its deadline, remains bound to this instance if it is a task result, and makes
    /// its `ask` return `Failed` if handling it fails later. Any other message, whether created by
    /// the handler or kept from an earlier call, has no deadline, and its `ask` returns `NoReply`
    /// if handling it fails.
    ///
    /// # Errors
    ///
    /// Returns the message in [`StashFull`] if the stash is at capacity. See
    /// [`set_stash_capacity`](Self::set_stash_capacity); the default is 1,024 messages.
    ///
    /// # Examples
    ///
    /// ```
    /// use greenroom::{StashFull, prelude::*};
    ///
    /// enum DoorMsg {
    ///     Open,
    ///     Enter(Reply<&'static str>),
    /// }
    ///
    /// #[derive(Default)]
    /// struct Door {
    ///     is_open: bool,
    /// }
    ///
    /// impl Actor for Door {
    ///     type Msg = DoorMsg;
    ///
    ///     async fn handle(&mut self, msg: DoorMsg, ctx: &mut Context<Self>) -> ActorResult {
    ///         match msg {
    ///             DoorMsg::Open => {
    ///                 self.is_open = true;
    ///                 ctx.unstash_all();
    ///             }
    ///             DoorMsg::Enter(reply) if self.is_open => reply.send("welcome"),
    ///             enter @ DoorMsg::Enter(_) => {
    ///                 // If the stash is full, the error contains the message.
    ///                 let stashed = ctx.stash(enter);
    ///                 if let Err(StashFull { message: DoorMsg::Enter(reply), .. }) = stashed {
    ///                     reply.send("too many waiting callers");
    ///                 }
    ///             }
    ///         }
    ///         Ok(())
    ///     }
    /// }
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let system = System::new("demo");
    /// let door = system.spawn("door", Door::default).await?;
    /// let (entered, opened) = tokio::join!(door.ask(DoorMsg::Enter), door.tell(DoorMsg::Open));
    /// opened?;
    /// assert_eq!(entered?, "welcome");
    /// # Ok(()) }
    /// ```
    #[doc(alias = "postpone", alias = "StashBuffer")]
    pub fn stash(&mut self, message: A::Msg) -> Result<(), StashFull<A::Msg>> {
        let stash = &mut self.extras_mut().stash;
        if stash.messages.len() >= stash.capacity {
            return Err(StashFull { message });
        }

        let position = StashPosition::Stashed(stash.messages.len());
        stash.current_position.get_or_insert(position);
        stash.messages.push_back(Envelope::new(message));
        self.cell.header.stats.record_stashed();

        Ok(())
    }

    /// Sets the maximum number of stashed messages. Messages that are already stashed are kept.
    /// Default: 1,024, the same as for a mailbox.
    pub fn set_stash_capacity(&mut self, capacity: usize) {
        self.extras_mut().stash.capacity = capacity;
    }

    /// Returns the number of stashed messages.
    #[must_use]
    pub fn stash_len(&self) -> usize {
        self.extras
            .as_ref()
            .map_or(0, |extras| extras.stash.messages.len())
    }

    /// Moves all stashed messages to the front of the mailbox, so that they are handled next, in
    /// the order in which they were stashed.
    pub fn unstash_all(&mut self) {
        let Some(extras) = &mut self.extras else {
            return;
        };

        let mut stashed = extras.stash.take();
        while let Some(envelope) = stashed.pop_back() {
            self.batch.push_front(envelope);
        }
    }

    /// Forgets where the previous message was stashed. Called before handling a message that has an
    /// attachment (metadata such as an ask's reply state).
    #[inline]
    pub(crate) fn on_message_start(&mut self) {
        if let Some(extras) = &mut self.extras {
            extras.stash.current_position = None;
        }
    }

    /// Puts `attachment`, the metadata of the message just handled, back on that message if its
    /// handler stashed it, so that it keeps its deadline and reply state.
    #[inline]
    pub(crate) fn on_message_end(&mut self, attachment: Arc<dyn Attachment>) {
        if let Some(extras) = &mut self.extras
            && let Some(position) = extras.stash.current_position.take()
            // A finished attachment means that the handler stashed a different message.
            && !attachment.is_finished()
        {
            let envelope = match position {
                StashPosition::Stashed(index) => extras.stash.messages.get_mut(index),
                StashPosition::Unstashed(index) => self.batch.get_mut(index),
            };
            if let Some(envelope) = envelope {
                envelope.attachment = Some(attachment);
            }
        }
    }
}
