//! [`ResponseFuture`]: the future of a request sent through a pipeline.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use pin_project::pin_project;
use tower_service::Service;

use super::attempt::{AttemptFactory, AttemptFuture};
use super::rejection_handler::RejectionHandler;
use super::request_cloning::RequestPolicy;
#[cfg(feature = "http")]
use crate::pipeline::OpenCall;
use crate::pipeline::{CallFuture, Classify, Pipeline};

type ServiceCall<S, Req, K, Q> = CallFuture<
    Pipeline,
    K,
    AttemptFactory<S, Req, Q>,
    AttemptFuture<S, Req>,
    <S as Service<Req>>::Error,
>;

/// A response, and its open call unless the response stands for a rejection.
#[cfg(feature = "http")]
type Opened<T> = (T, Option<OpenCall>);

/// The response future of a [`PipelineService`](super::PipelineService). It does not allocate,
/// except to box hedged attempts after the first.
///
/// No policy is consulted and no request is sent until the future is polled.
///
/// # Panics
///
/// Panics in the same cases as [`CallFuture`], and if the inner service panics.
///
/// # Cancel safety
///
/// Dropping the future cancels the running attempt and releases all permits.
#[pin_project]
#[must_use = "futures do nothing unless polled"]
pub struct ResponseFuture<S: Service<Req>, Req, K, Q, R> {
    #[pin]
    pub(super) call: ServiceCall<S, Req, K, Q>,
    pub(super) rejection_handler: R,
}

impl<S, Req, K, Q, R> Future for ResponseFuture<S, Req, K, Q, R>
where
    S: Service<Req> + Clone,
    K: Classify<S::Response, S::Error>,
    Q: RequestPolicy<Req>,
    R: RejectionHandler<S::Response, S::Error>,
{
    type Output = Result<S::Response, R::Error>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        let result = ready!(this.call.poll(cx));
        Poll::Ready(this.rejection_handler.map_result(result))
    }
}

#[cfg(feature = "http")]
impl<S, Req, K, Q, R> ResponseFuture<S, Req, K, Q, R>
where
    S: Service<Req> + Clone,
    K: Classify<S::Response, S::Error>,
    Q: RequestPolicy<Req>,
    R: RejectionHandler<S::Response, S::Error>,
{
    /// Polls for the response, and keeps the call open for the stream that follows it.
    pub(crate) fn poll_open(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Opened<S::Response>, R::Error>> {
        let this = self.project();
        let (result, call) = match ready!(this.call.poll_open(cx)) {
            Ok((response, call)) => (Ok(response), Some(call)),
            Err(error) => (Err(error), None),
        };

        let response = this.rejection_handler.map_result(result)?;
        Poll::Ready(Ok((response, call)))
    }
}

impl<S: Service<Req>, Req, K, Q, R> fmt::Debug for ResponseFuture<S, Req, K, Q, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ResponseFuture({:?})", self.call)
    }
}
