//! [`RemoteStream`]: a stream that can be sent to another node in a message or a reply.
//!
//! # Design
//!
//! A stream is a pair of [endpoints](endpoint), one on each node, that exchange messages through
//! reliable references. The layers below therefore supply everything else: flow control credit is
//! the demand, the session retransmits items after a reconnect, and releasing the last reference to
//! the publisher cancels the stream.
//!
//! A stream that is forwarded is the source of a new stream. An endpoint is never relayed, so each
//! node sees the failures of its own hop and can report them to the next.

mod endpoint;
mod error;
mod protocol;
mod publisher;
mod source;
mod subscriber;

#[cfg(all(test, feature = "testkit", not(greenroom_loom)))]
mod golden_tests;

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::{Stream, StreamExt};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::association::codec_scope;
use crate::refs::ActorRef;
pub use error::StreamError;
use source::SharedSource;

const DEFAULT_SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(30);

/// A [`Stream`] that can be sent to another node in a message or a reply.
///
/// The source stays on its node, and the receiver of the message gets a stream of
/// `Result<T, StreamError>`. It receives a prefix of the source's items, each once and in order.
/// The stream ends without an error only if it has received all of them.
///
/// The source is polled only while the consumer's node has buffer space, so a slow consumer applies
/// backpressure. Dropping the stream drops its source.
///
/// # Examples
///
/// ```
/// use futures::{StreamExt, stream};
/// use greenroom::prelude::*;
/// use greenroom::remote::RemoteStream;
///
/// struct Squares;
///
/// #[actor(remote = "math/squares@1")]
/// impl Squares {
///     #[message]
///     fn all(&mut self) -> RemoteStream<u64> {
///         RemoteStream::new(stream::iter(1_u64..).map(|n| n * n))
///     }
/// }
/// ```
///
/// The guide is `docs/actors/remote.md#streams-across-nodes` in the repository.
#[must_use = "dropping a `RemoteStream` cancels it"]
#[doc(alias = "SourceRef", alias = "StreamRef")]
pub struct RemoteStream<T> {
    source: Arc<SharedSource<T>>,
    subscribe_timeout: Duration,
}

impl<T: Send + 'static> RemoteStream<T> {
    /// Wraps `source`, which stays on this node and is polled as the consumer asks for items.
    pub fn new(source: impl Stream<Item = T> + Send + 'static) -> Self {
        Self::from_results(source.map(Ok))
    }

    /// Wraps a `source` that can fail. Its first error ends the stream, and the consumer receives
    /// the error's message as [`StreamError::Source`].
    ///
    /// To keep the error's type, or to continue after an error, use a `RemoteStream<Result<T, E>>`.
    pub fn from_try_stream<E: fmt::Display>(
        source: impl Stream<Item = Result<T, E>> + Send + 'static,
    ) -> Self {
        let items = source.map(|item| item.map_err(|error| StreamError::from_source(&error)));
        Self::from_results(items)
    }

    fn from_results(items: impl Stream<Item = Result<T, StreamError>> + Send + 'static) -> Self {
        Self {
            source: Arc::new(SharedSource::new(items.boxed())),
            subscribe_timeout: DEFAULT_SUBSCRIBE_TIMEOUT,
        }
    }

    /// Sets how long this node keeps the source after it has sent the stream to another node, while
    /// it waits for the consumer's first poll. A later consumer receives
    /// [`StreamError::SubscribeTimeout`]. Default: 30 s. `Duration::MAX` disables the timeout.
    pub const fn subscribe_timeout(mut self, timeout: Duration) -> Self {
        self.subscribe_timeout = timeout;
        self
    }
}

impl<T: Send + 'static> Stream for RemoteStream<T> {
    type Item = Result<T, StreamError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.source.poll_next(cx)
    }
}

impl<T: Serialize + DeserializeOwned + Send + 'static> Serialize for RemoteStream<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        codec_scope::serialize_ref(serializer, |association| {
            publisher::export(association, &self.source, self.subscribe_timeout)
        })
    }
}

impl<'de, T: Serialize + DeserializeOwned + Send + 'static> Deserialize<'de> for RemoteStream<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let publisher = ActorRef::deserialize(deserializer)?;
        Ok(Self::from_results(subscriber::subscribe(&publisher)))
    }
}

impl<T> fmt::Debug for RemoteStream<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RemoteStream")
            .field("subscribe_timeout", &self.subscribe_timeout)
            .finish_non_exhaustive()
    }
}
