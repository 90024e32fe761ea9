//! The stash: messages put aside until the actor is ready for them.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use super::actor::Actor;
use super::context::Context;
use crate::mailbox::{Attachment, Envelope};

/// As many as a mailbox holds by default.
const DEFAULT_CAPACITY: usize = 1_024;

/// Messages put aside, in order.
pub(crate) struct Stash<M> {
    messages: VecDeque<Envelope<M>>,
    /// Where the message in hand lies, if its handler has put it aside.
    current_position: Option<StashPosition>,
    capacity: usize,
}

/// Where a message lies that was put aside.
#[derive(Debug, Clone, Copy)]
enum StashPosition {
    Stashed(usize),
    /// It is to be handled again: so many come before it.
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
    /// Takes everything out, oldest first.
    pub(crate) fn take(&mut self) -> VecDeque<Envelope<M>> {
        self.current_position = self.current_position.map(|position| match position {
            StashPosition::Stashed(index) => StashPosition::Unstashed(index),
            StashPosition::Unstashed(index) => {
                StashPosition::Unstashed(index + self.messages.len())
            }
        });
        std::mem::take(&mut self.messages)
    }
}

/// The stash holds as many messages as it may; the message comes back.
pub struct StashFull<M>(pub M);

impl<M> fmt::Display for StashFull<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the stash is full")
    }
}

impl<M> fmt::Debug for StashFull<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StashFull")
    }
}

impl<M> std::error::Error for StashFull<M> {}

impl<A: Actor> Context<A> {
    /// Puts a message aside, to be handled after [`unstash_all`](Self::unstash_all).
    ///
    /// The stash belongs to the actor: at a restart it returns to the front of the mailbox, at the
    /// end its messages become dead letters. The asker of a stashed message waits on, within its
    /// time-out; at the actor's end it is told [`NoReply`](crate::AskError::NoReply). The
    /// [guide](crate::guide::context#stash) has an example.
    ///
    /// The first message that a handler stashes counts as the one it was given. So its deadline
    /// holds on, the result of a task is for this instance alone, and when it is handled at last
    /// and that fails, its asker is told `Failed`. One that a handler makes besides, or had kept
    /// and stashes later, has no deadline, and its asker is told `NoReply` then.
    ///
    /// # Errors
    ///
    /// [`StashFull`] gives the message back when 1,024 (or
    /// [`set_stash_capacity`](Self::set_stash_capacity)) are stashed already.
    #[doc(alias = "postpone", alias = "StashBuffer")]
    pub fn stash(&mut self, message: A::Msg) -> Result<(), StashFull<A::Msg>> {
        let stash = &mut self.extras_mut().stash;
        if stash.messages.len() >= stash.capacity {
            return Err(StashFull(message));
        }
        let position = StashPosition::Stashed(stash.messages.len());
        stash.current_position.get_or_insert(position);
        stash.messages.push_back(Envelope::new(message));
        self.cell.header.stats.record_stashed();
        Ok(())
    }

    /// Sets how many messages the stash may hold: 1,024 unless set, as many as a mailbox. What is
    /// stashed already stays.
    pub fn set_stash_capacity(&mut self, capacity: usize) {
        self.extras_mut().stash.capacity = capacity;
    }

    /// How many messages are stashed.
    #[must_use]
    pub fn stash_len(&self) -> usize {
        self.extras
            .as_ref()
            .map_or(0, |extras| extras.stash.messages.len())
    }

    /// Returns what is stashed to the front of the mailbox, in the order in which it was stashed:
    /// it is handled next.
    pub fn unstash_all(&mut self) {
        let Some(extras) = &mut self.extras else {
            return;
        };
        let mut stashed = extras.stash.take();
        while let Some(envelope) = stashed.pop_back() {
            self.batch.push_front(envelope);
        }
    }

    /// A message comes in hand that something travels with: none of those in the stash is it.
    #[inline]
    pub(crate) fn on_message_start(&mut self) {
        if let Some(extras) = &mut self.extras {
            extras.stash.current_position = None;
        }
    }

    /// Its handler has ended: if it has put the message aside, what travels with it goes there too.
    #[inline]
    pub(crate) fn on_message_end(&mut self, attachment: Arc<dyn Attachment>) {
        if let Some(extras) = &mut self.extras
            && let Some(position) = extras.stash.current_position.take()
            // Else it was another one that was put aside.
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
