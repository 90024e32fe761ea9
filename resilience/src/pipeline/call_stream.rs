//! [`Pipeline::call_stream`]: calls that return a stream (feature `stream`).

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_core::{FusedStream, Stream};
use pin_project::pin_project;

use super::call_builder::CallBuilder;
use super::call_future::CallFuture;
use super::classifier::{Classify, Unclassified};
use super::error::CallError;
use super::open_call::OpenCall;
use super::pipeline::Pipeline;
use crate::call_effect::Outcome;
use crate::classification::Classification;

impl Pipeline {
    /// Executes a call that returns a stream, and keeps it in the pipeline until the stream ends.
    /// `make_attempt` is called once per attempt to create the future that opens the stream.
    ///
    /// Only opening is retried or hedged. The stream then holds the call's permits, is subject to
    /// its timeouts, and reports how it ended to the policies; see [`CallStream`].
    ///
    /// The guide is `docs/resilience/streams.md` in the repository.
    ///
    /// # Errors
    ///
    /// Returns a [`CallError`] with the last attempt's error or a policy's rejection.
    ///
    /// # Panics
    ///
    /// Panics if the attempt panics.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the running attempt and releases all permits.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::io;
    /// use std::time::Duration;
    ///
    /// use futures::{Stream, TryStreamExt, stream};
    /// use greenroom_resilience::Pipeline;
    ///
    /// async fn complete(prompt: &str) -> io::Result<impl Stream<Item = io::Result<char>>> {
    ///     Ok(stream::iter(prompt.chars().map(Ok)))
    /// }
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let model = Pipeline::builder("model").idle_timeout(Duration::from_secs(10)).build()?;
    ///
    /// let tokens = model.call_stream(|| complete("hello")).await?;
    /// assert_eq!(tokens.try_collect::<String>().await?, "hello");
    /// # Ok(())
    /// # }
    /// ```
    pub async fn call_stream<F, Fut, S, T, E>(
        &self,
        make_attempt: F,
    ) -> Result<CallStream<S>, CallError<E>>
    where
        F: FnMut() -> Fut,
        Fut: Future<Output = Result<S, E>>,
        S: Stream<Item = Result<T, E>>,
        E: 'static,
    {
        self.call_builder().call_stream(make_attempt).await
    }
}

impl<K> CallBuilder<'_, K> {
    /// Executes a call that returns a stream with these settings; see [`Pipeline::call_stream`].
    /// The classifier receives the result of each attempt, and any error of the stream.
    ///
    /// # Errors
    ///
    /// Returns a [`CallError`] with the last attempt's error or a policy's rejection.
    ///
    /// # Panics
    ///
    /// Panics if the attempt or the classifier panics.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the running attempt and releases all permits.
    pub async fn call_stream<F, Fut, S, T, E>(
        self,
        make_attempt: F,
    ) -> Result<CallStream<S, K>, CallError<E>>
    where
        F: FnMut() -> Fut,
        Fut: Future<Output = Result<S, E>>,
        S: Stream<Item = Result<T, E>>,
        K: Classify<S, E> + Clone,
    {
        let classifier = self.classifier.clone();
        let call = CallFuture::new(self.pipeline, self.options, self.classifier, make_attempt);
        let (stream, call) = call.open().await?;

        Ok(CallStream {
            stream: Some(stream),
            call,
            classifier,
        })
    }
}

/// A stream that is still part of its call through a pipeline. Created by
/// [`Pipeline::call_stream`].
///
/// It yields the items of the inner stream, and ends after the first error or timeout. The call's
/// permits are released before the reader sees that end. It does not borrow the pipeline.
///
/// # Panics
///
/// If the call has a timeout, the stream must be polled in a tokio runtime with timers enabled.
///
/// # Cancel safety
///
/// Canceling the wait for an item loses no item, and does not restart the idle timeout. Dropping
/// the stream releases all permits, and does not count as a failure.
#[pin_project]
#[must_use = "the call holds its permits until the stream ends or is dropped"]
pub struct CallStream<S, K = Unclassified> {
    /// The inner stream, or `None` after its end. Declared first, to be dropped before the permits.
    #[pin]
    stream: Option<S>,
    call: OpenCall,
    classifier: K,
}

impl<S, K, T, E> Stream for CallStream<S, K>
where
    S: Stream<Item = Result<T, E>>,
    K: Classify<S, E>,
{
    type Item = Result<T, CallError<E>>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let mut this = self.project();
        let Some(stream) = this.stream.as_mut().as_pin_mut() else {
            return Poll::Ready(None);
        };

        let error = match ready!(this.call.poll_next(cx, |cx| stream.poll_next(cx))) {
            Ok(Some(Ok(item))) => return Poll::Ready(Some(Ok(item))),
            Ok(Some(Err(error))) => Some(fail(this.call, this.classifier, error)),
            Ok(None) => None,
            Err(timeout) => Some(timeout.into()),
        };

        this.stream.set(None);
        Poll::Ready(error.map(Err))
    }
}

/// Finishes `call` with the `error` of its stream, and returns the error for the reader.
fn fail<S, E>(call: &mut OpenCall, classifier: &impl Classify<S, E>, error: E) -> CallError<E> {
    let result = Err(error);
    let classified = call.fail(classifier, &result);
    let error = result.err().expect("the result was created from an error");

    match classified.map(Classification::outcome) {
        // The service has responded, so whatever the error says, the call may have had an effect.
        Ok(Outcome::Refused) => CallError::Inner(error, Outcome::Unknown, None),
        Ok(outcome) => CallError::Inner(error, outcome, None),
        Err(rejected) => CallError::Rejected(rejected, Some(Box::new(error))),
    }
}

impl<S, K, T, E> FusedStream for CallStream<S, K>
where
    S: Stream<Item = Result<T, E>>,
    K: Classify<S, E>,
{
    fn is_terminated(&self) -> bool {
        self.stream.is_none()
    }
}

impl<S, K> fmt::Debug for CallStream<S, K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CallStream")
            .field("has_ended", &self.stream.is_none())
            .finish_non_exhaustive()
    }
}
