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
use std::task::{self, Poll, ready};

use futures::stream::{AbortHandle, Abortable, BoxStream, abortable};
use futures::{Stream, StreamExt};

use super::actor::Actor;
use super::context::Context;
use super::merged_streams::{Merge, MergedStreams, Source};
use super::tasks::{InstanceTag, TooManyTasks, log_failure};
use crate::failure::{Failure, catch_panic, suppress_panic};
use crate::id::ActorPath;
use crate::mailbox::{Attachment, Envelope};
use crate::refs::current_actor;
use crate::tree::{BackgroundWork, flag};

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
    merged: Box<dyn Merge<M>>,
    /// Keeps an item that the actor stashes from reaching a later instance.
    tag: Arc<dyn Attachment>,
    /// The number of items since the mailbox last had its turn.
    items_in_a_row: u32,
}

/// One stream, with the function that converts its events.
struct Attached<T, F> {
    /// `None` once it has ended.
    items: Option<Abortable<BoxStream<'static, std::thread::Result<T>>>>,
    event: Option<StreamEvent<T>>,
    map: F,
    actor: ActorPath,
    _work: Option<BackgroundWork>,
}

impl<M, T: Send, F: FnMut(StreamEvent<T>) -> M + Send> Source<M> for Attached<T, F> {
    fn poll_item(&mut self, cx: &mut task::Context<'_>) -> Poll<bool> {
        let Some(items) = &mut self.items else {
            return Poll::Ready(false);
        };

        let event = match ready!(items.poll_next_unpin(cx)) {
            Some(Ok(item)) => StreamEvent::Item(item),
            Some(Err(payload)) => StreamEvent::Failed(Failure::from_panic(payload)),
            None if items.is_aborted() => return Poll::Ready(false),
            None => StreamEvent::Finished,
        };
        if !matches!(event, StreamEvent::Item(_)) {
            self.items = None;
        }

        self.event = Some(event);
        Poll::Ready(true)
    }

    fn write_message(&mut self, next: &mut Option<Envelope<M>>, tag: &Arc<dyn Attachment>) {
        let event = self.event.take().expect("the stream has an item");
        let write = || {
            let message = (self.map)(event);
            let attachment = Some(Arc::clone(tag));
            *next = Some(Envelope {
                message,
                attachment,
            });
        };

        if let Err(failure) = catch_panic(write) {
            let text = "`attach_stream` map function panicked; dropping the stream";
            log_failure(&self.actor, &failure, text);
            self.items = None;
        }
    }
}

impl<M> Streams<M> {
    pub(super) fn len(&self) -> usize {
        self.merged.len()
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
    /// For a socket, read in one actor and write in another, as
    /// `docs/actors/recipes.md#connections` in the repository shows.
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
        map: impl FnMut(StreamEvent<S::Item>) -> A::Msg + Send + 'static,
    ) -> Result<AbortHandle, TooManyTasks>
    where
        S: Stream + Send + 'static,
        S::Item: Send,
    {
        self.check_task_limit()?;

        let (items, handle) = abortable(AssertUnwindSafe(stream).catch_unwind().boxed());
        let attached = Attached {
            items: Some(items),
            event: None,
            map,
            actor: self.path(),
            _work: self.cell.header.start_background_work(),
        };

        let instance = self.instance;
        let streams = self.extras_mut().streams.get_or_insert_with(|| Streams {
            merged: Box::new(MergedStreams::default()),
            tag: Arc::new(InstanceTag(instance)),
            items_in_a_row: 0,
        });
        streams.merged.add(Box::new(attached));

        Ok(handle)
    }

    /// Writes the next item of a stream to `next`, if one is ready and streams have their turn.
    pub(crate) fn read_item(
        &mut self,
        next: &mut Option<Envelope<A::Msg>>,
        cx: &mut task::Context<'_>,
    ) {
        if self.cell.header.has_flag(flag::STOP) {
            self.drop_streams();
        }

        let is_mailbox_next = self.is_mailbox_next();
        let Some(extras) = &mut self.extras else {
            return;
        };
        let Some(streams) = &mut extras.streams else {
            return;
        };

        if is_mailbox_next {
            streams.items_in_a_row = 0;
            return;
        }

        // The actor can handle messages while a stream waits, so the stream's asks are not its own.
        let polled = current_actor::enter(&mut None, || {
            while next.is_none()
                && let Some(source) = ready!(streams.merged.poll_next(cx))
            {
                source.write_message(next, &streams.tag);
            }
            Poll::Ready(())
        });

        match polled {
            Poll::Pending => streams.items_in_a_row = 0,
            Poll::Ready(()) if next.is_none() => extras.streams = None,
            Poll::Ready(()) => streams.items_in_a_row = streams.items_in_a_row.saturating_add(1),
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
            _ if self.batch.len() > 0 => true,
            // A flush waits for the items that are ready, as it does for queued messages.
            ..MAX_ITEMS_PER_FLUSH if extras.after_queued.is_any_queued() => self.mailbox_len() > 0,
            _ if self.cell.mailbox.job_source().is_some() && self.mailbox_len() > 0 => true,
            _ => !self.cell.mailbox.is_empty(),
        }
    }

    pub(super) fn drop_streams(&mut self) {
        if let Some(extras) = &mut self.extras {
            suppress_panic(|| drop(extras.streams.take()));
        }
    }
}
