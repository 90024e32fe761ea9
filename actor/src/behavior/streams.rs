//! Streams as a source of messages, which take turns with the mailbox.
//!
//! # Design
//!
//! The actor's own task polls its streams between messages, so each has a window of one item. A
//! task that forwarded them to the mailbox would read ahead, lose those items in a restart, and
//! stall behind the senders of a full mailbox. For a connection, that stall is a deadlock: the peer
//! stops reading until we read, and our handler waits to write.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::task::{self, Poll};

use futures::stream::{self, AbortHandle, BoxStream, SelectAll, abortable};
use futures::{Stream, StreamExt};

use super::actor::Actor;
use super::context::Context;
use super::tasks::{InstanceTag, TooManyTasks, log_failure};
use crate::failure::{Failure, catch_panic, suppress_panic};
use crate::mailbox::{Attachment, Envelope};
use crate::refs::current_actor;
use crate::tree::flag;

/// The most items that go before a message of `after_queued`. It equals a batch of the mailbox.
const MAX_ITEMS_PER_FLUSH: u32 = 256;

/// An event from a stream that was attached with [`Context::attach_stream`].
#[derive(Debug)]
#[non_exhaustive]
pub enum StreamEvent<T> {
    /// The stream yielded an item.
    Item(T),
    /// The stream has ended.
    Finished,
    /// The stream panicked. No further events follow.
    Failed(Failure),
}

/// The attached streams of one instance, at least one of which has not ended.
pub(crate) struct Streams<M> {
    /// A trait object, so that only actors with streams compile the code that merges them.
    merged: Box<dyn Merge<M>>,
    /// Keeps an item that the actor stashes from reaching a later instance.
    tag: Arc<dyn Attachment>,
    /// The number of items since the mailbox last had its turn.
    items_in_a_row: u32,
}

trait Merge<M>: Stream<Item = M> + Send + Unpin {
    fn add(&mut self, stream: BoxStream<'static, M>);

    fn count(&self) -> usize;
}

impl<M> Merge<M> for SelectAll<BoxStream<'static, M>> {
    fn add(&mut self, stream: BoxStream<'static, M>) {
        self.push(stream);
    }

    fn count(&self) -> usize {
        self.len()
    }
}

impl<M> Streams<M> {
    pub(super) fn len(&self) -> usize {
        Merge::count(&*self.merged)
    }
}

impl<A: Actor> Context<A> {
    /// Delivers the items of `stream`, and then its completion, to this actor. `map` converts each
    /// event into a message.
    ///
    /// The stream has a window of one item: the next is read only when the actor is ready to handle
    /// it. A slow actor therefore applies backpressure to the stream, and a restart loses no item
    /// that was read ahead. Items use no mailbox capacity, and take turns with queued messages.
    ///
    /// The stream belongs to this instance. It is dropped when the instance stops or is asked to,
    /// or through the returned handle.
    ///
    /// For a socket, read in one actor and write in another, as `docs/actors/connections.md` in the
    /// repository shows.
    ///
    /// # Errors
    ///
    /// Returns [`TooManyTasks`] if the instance has reached its
    /// [limit](crate::Spawn::max_tasks) of tasks and streams.
    ///
    /// # Examples
    ///
    /// ```
    /// # use greenroom::{StreamEvent, prelude::*};
    /// # enum Msg { Line(StreamEvent<String>) }
    /// # fn demo<A: Actor<Msg = Msg>>(
    /// #     ctx: &mut Context<A>,
    /// #     lines: impl futures::Stream<Item = String> + Send + 'static,
    /// # ) -> ActorResult {
    /// ctx.attach_stream(lines, Msg::Line)?;
    /// # Ok(()) }
    /// ```
    pub fn attach_stream<S>(
        &mut self,
        stream: S,
        mut map: impl FnMut(StreamEvent<S::Item>) -> A::Msg + Send + 'static,
    ) -> Result<AbortHandle, TooManyTasks>
    where
        S: Stream + Send + 'static,
        S::Item: Send,
    {
        self.check_task_limit()?;

        let path = self.path();
        let work = self.cell.header.start_background_work();
        let mut items = Some(AssertUnwindSafe(stream).catch_unwind().boxed());
        let messages = stream::poll_fn(move |cx| {
            let _held_until_the_stream_is_dropped = &work;
            let Some(open) = &mut items else {
                return Poll::Ready(None);
            };

            let event = match std::task::ready!(open.poll_next_unpin(cx)) {
                Some(Ok(item)) => StreamEvent::Item(item),
                Some(Err(payload)) => StreamEvent::Failed(Failure::from_panic(payload)),
                None => StreamEvent::Finished,
            };
            if !matches!(event, StreamEvent::Item(_)) {
                items = None;
            }

            let message = catch_panic(|| map(event)).inspect_err(|failure| {
                let text = "`attach_stream` map function panicked; dropping the stream";
                log_failure(&path, failure, text);
            });
            Poll::Ready(message.ok())
        });

        let (messages, handle) = abortable(messages);
        let instance = self.instance;
        let streams = self.extras_mut().streams.get_or_insert_with(|| Streams {
            merged: Box::new(SelectAll::<BoxStream<'static, A::Msg>>::new()),
            tag: Arc::new(InstanceTag(instance)),
            items_in_a_row: 0,
        });
        streams.merged.add(messages.boxed());

        Ok(handle)
    }

    /// Returns the next item of a stream, if one is ready and it is not the mailbox's turn.
    pub(crate) fn next_item(&mut self, cx: &mut task::Context<'_>) -> Option<Envelope<A::Msg>> {
        if self.cell.header.has_flag(flag::STOP) {
            self.drop_streams();
        }

        let is_mailbox_next = self.is_mailbox_next();
        let slot = &mut self.extras.as_mut()?.streams;
        let streams = slot.as_mut()?;

        if is_mailbox_next {
            streams.items_in_a_row = 0;
            return None;
        }

        // The actor can handle messages while a stream waits, so the stream's asks are not its own.
        match current_actor::enter(&mut None, || streams.merged.poll_next_unpin(cx)) {
            Poll::Ready(Some(message)) => {
                streams.items_in_a_row = streams.items_in_a_row.saturating_add(1);
                Some(Envelope {
                    message,
                    attachment: Some(Arc::clone(&streams.tag)),
                })
            }
            Poll::Ready(None) => {
                *slot = None;
                None
            }
            Poll::Pending => {
                streams.items_in_a_row = 0;
                None
            }
        }
    }

    fn is_mailbox_next(&self) -> bool {
        let Some(extras) = &self.extras else {
            return false;
        };

        match extras
            .streams
            .as_ref()
            .map_or(0, |streams| streams.items_in_a_row)
        {
            0 => false,
            _ if self.mailbox_len() > 0 => true,
            // A flush waits for the items that are ready, as it does for queued messages.
            ..MAX_ITEMS_PER_FLUSH if extras.after_queued.is_any_queued() => false,
            _ => !self.cell.mailbox.is_empty(),
        }
    }

    pub(super) fn drop_streams(&mut self) {
        if let Some(extras) = &mut self.extras {
            suppress_panic(|| drop(extras.streams.take()));
        }
    }
}
