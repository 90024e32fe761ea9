//! [`Source`]: the items of a stream, and [`SharedSource`], which hands them to one consumer.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt};

use super::error::StreamError;
use crate::failure::{catch_panic, suppress_panic};
use crate::sync::Mutex;

/// A stream that turns a panic into an error, and is dropped at its end or its first error.
pub(super) struct Source<T>(Option<BoxStream<'static, Result<T, StreamError>>>);

impl<T: Send + 'static> Source<T> {
    pub(super) fn failed(error: StreamError) -> Self {
        Self(Some(stream::iter([Err(error)]).boxed()))
    }
}

impl<T> Stream for Source<T> {
    type Item = Result<T, StreamError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(items) = &mut self.0 else {
            return Poll::Ready(None);
        };

        let item = match catch_panic(|| items.poll_next_unpin(cx)) {
            Ok(poll) => ready!(poll),
            Err(panic) => Some(Err(StreamError::from_source(&panic))),
        };

        if !matches!(item, Some(Ok(_))) {
            suppress_panic(|| self.0 = None);
        }

        Poll::Ready(item)
    }
}

/// A source that stays in place until a consumer takes it. Serializing a stream must not take it,
/// because a message that cannot be sent is returned to its sender.
pub(super) struct SharedSource<T>(Mutex<Option<Source<T>>>);

impl<T: Send + 'static> SharedSource<T> {
    pub(super) fn new(items: BoxStream<'static, Result<T, StreamError>>) -> Self {
        Self(Mutex::new(Some(Source(Some(items)))))
    }

    /// Takes the source. Later calls get one that fails with `AlreadyConsumed`.
    pub(super) fn take(&self) -> Source<T> {
        let source = self.0.lock().take();
        source.unwrap_or_else(|| Source::failed(StreamError::AlreadyConsumed))
    }

    /// Polls the source, which is user code, outside the lock.
    pub(super) fn poll_next(&self, cx: &mut Context<'_>) -> Poll<Option<Result<T, StreamError>>> {
        let mut source = self.take();
        let poll = source.poll_next_unpin(cx);
        *self.0.lock() = Some(source);
        poll
    }
}
