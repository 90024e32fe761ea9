//! [`MergedStreams`]: the streams of one actor, which take turns.
//!
//! # Design
//!
//! A set that wakes each stream by itself, such as `SelectAll`, allocates for every item. So only
//! the streams that have been found pending are in such a set. The others are polled directly, as
//! is the only stream of an actor.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures::StreamExt;
use futures::stream::FuturesUnordered;

use crate::mailbox::{Attachment, Envelope};

/// A stream of messages. It keeps each item until the message is needed, which is often larger.
pub(super) trait Source<M>: Send {
    /// Waits for the next item, and returns whether there is one.
    fn poll_item(&mut self, cx: &mut Context<'_>) -> Poll<bool>;

    /// Converts the item, and writes it to `next` with `tag`. If that fails, the stream ends.
    fn write_message(&mut self, next: &mut Option<Envelope<M>>, tag: &Arc<dyn Attachment>);
}

pub(super) type BoxSource<M> = Box<dyn Source<M>>;

/// The methods of [`MergedStreams`], so that only actors with streams compile them.
pub(super) trait Merge<M>: Send {
    fn add(&mut self, source: BoxSource<M>);

    fn len(&self) -> usize;

    /// Waits for a stream that has an item. Returns `None` once all have ended.
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<&mut dyn Source<M>>>;
}

pub(super) struct MergedStreams<M> {
    /// The streams that may have an item, in the order of their turns.
    active: VecDeque<BoxSource<M>>,
    waiting: FuturesUnordered<NextItem<M>>,
    /// The turns since `waiting` last had no item.
    turns: usize,
}

/// Waits until a stream has an item, and returns it, or `None` if it has ended.
struct NextItem<M>(Option<BoxSource<M>>);

impl<M> Future for NextItem<M> {
    type Output = Option<BoxSource<M>>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let source = self.0.as_mut().expect("a completed future is not polled");
        let has_item = ready!(source.poll_item(cx));
        Poll::Ready(self.0.take().filter(|_| has_item))
    }
}

impl<M> Default for MergedStreams<M> {
    fn default() -> Self {
        Self {
            active: VecDeque::new(),
            waiting: FuturesUnordered::new(),
            turns: 0,
        }
    }
}

impl<M> MergedStreams<M> {
    /// Returns whether a stream has an item. It is then the last of `active`.
    fn poll_waiting(&mut self, cx: &mut Context<'_>) -> bool {
        while !self.waiting.is_empty()
            && let Poll::Ready(Some(woken)) = self.waiting.poll_next_unpin(cx)
        {
            if let Some(source) = woken {
                self.turns += 1;
                self.active.push_back(source);
                return true;
            }
        }

        self.turns = 0;
        false
    }

    /// Like [`poll_waiting`](Self::poll_waiting).
    fn poll_active(&mut self, cx: &mut Context<'_>) -> bool {
        while let Some(mut source) = self.active.pop_front() {
            match source.poll_item(cx) {
                Poll::Ready(true) => {
                    self.turns += 1;
                    self.active.push_back(source);
                    return true;
                }
                Poll::Ready(false) => {}
                Poll::Pending => self.waiting.push(NextItem(Some(source))),
            }
        }

        false
    }
}

impl<M> Merge<M> for MergedStreams<M> {
    fn add(&mut self, source: BoxSource<M>) {
        self.active.push_back(source);
    }

    fn len(&self) -> usize {
        self.active.len() + self.waiting.len()
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<&mut dyn Source<M>>> {
        if self.len() == 1 && !self.active.is_empty() {
            let has_item = ready!(self.active[0].poll_item(cx));
            if !has_item {
                self.active.clear();
            }
            return Poll::Ready(self.active.front_mut().map(|source| &mut **source as _));
        }

        // The woken streams have their turns after each round of the others. The last look at them
        // registers those that have just been found pending.
        let is_round_over = self.turns >= self.active.len();
        let has_item = (is_round_over && self.poll_waiting(cx))
            || self.poll_active(cx)
            || self.poll_waiting(cx);

        let has_ended = self.len() == 0;
        match self.active.back_mut() {
            Some(source) if has_item => Poll::Ready(Some(&mut **source)),
            _ if has_ended => Poll::Ready(None),
            _ => Poll::Pending,
        }
    }
}
