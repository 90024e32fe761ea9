//! [`BodyLayer`]: a pipeline layer whose calls last until the HTTP response body ends.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use ::http::Response;
use http_body::Body;
use pin_project::pin_project;
use tower_layer::Layer;
use tower_service::Service;

use super::future::ResponseFuture;
use super::layer::PipelineLayer;
use super::rejection_handler::RejectionHandler;
use super::request_cloning::RequestPolicy;
use super::service::PipelineService;
use crate::http::response_body::ResponseBody;
use crate::pipeline::Classify;

#[cfg(feature = "http")]
impl<K, Q, R> PipelineLayer<K, Q, R> {
    /// Keeps each call in the pipeline until the body of its HTTP response ends or is dropped. Call
    /// this after the other methods of the layer.
    ///
    /// The body holds the call's permits and is subject to its timeouts. An error in the body
    /// counts as a failure, and is not retried. The pipeline's `timeout` releases the permits even
    /// if nothing reads the body, as when the client of a server has stalled.
    ///
    /// The guide is `docs/resilience/streams.md` in the repository.
    ///
    /// # Examples
    ///
    /// ```
    /// use axum::Router;
    /// use axum::routing::get;
    /// use greenroom_resilience::BulkheadConfig;
    /// use greenroom_resilience::http::rejection_response;
    ///
    /// // At most 8 downloads run at a time.
    /// let downloads = BulkheadConfig::max_concurrent_calls(8).layer("downloads")?;
    /// let app: Router = Router::new()
    ///     .route("/export", get(async || "a large file"))
    ///     .layer(downloads.on_rejection(rejection_response).until_body_ends());
    /// # Ok::<(), greenroom_resilience::ConfigError>(())
    /// ```
    pub const fn until_body_ends(self) -> BodyLayer<K, Q, R> {
        BodyLayer(self)
    }
}

/// A [`PipelineLayer`] whose calls last until the HTTP response body ends. Created by
/// [`PipelineLayer::until_body_ends`].
#[cfg(feature = "http")]
#[derive(Debug, Clone)]
#[must_use = "a layer does nothing until it is applied to a service"]
pub struct BodyLayer<K, Q, R>(PipelineLayer<K, Q, R>);

impl<S, K: Clone, Q: Clone, R: Clone> Layer<S> for BodyLayer<K, Q, R> {
    type Service = BodyService<S, K, Q, R>;

    fn layer(&self, inner: S) -> Self::Service {
        BodyService(self.0.layer(inner))
    }
}

/// A [`PipelineService`] whose responses have a [`ResponseBody`]. Created by [`BodyLayer`].
#[cfg(feature = "http")]
#[derive(Debug, Clone)]
pub struct BodyService<S, K, Q, R>(PipelineService<S, K, Q, R>);

impl<S, Req, B, K, Q, R> Service<Req> for BodyService<S, K, Q, R>
where
    S: Service<Req, Response = Response<B>> + Clone,
    B: Body,
    K: Classify<Response<B>, S::Error> + Clone,
    Q: RequestPolicy<Req> + Clone,
    R: RejectionHandler<Response<B>, S::Error> + Clone,
{
    type Response = Response<ResponseBody<B>>;
    type Error = R::Error;
    type Future = BodyFuture<S, Req, K, Q, R>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), R::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: Req) -> Self::Future {
        BodyFuture(self.0.call(request))
    }
}

/// The response future of a [`BodyService`].
///
/// Requires the feature `http`.
///
/// # Panics
///
/// Panics in the same cases as [`ResponseFuture`], and if the call has a timeout and the future is
/// polled outside a tokio runtime.
///
/// # Cancel safety
///
/// Dropping the future cancels the running attempt and releases all permits.
#[pin_project]
#[must_use = "futures do nothing unless polled"]
pub struct BodyFuture<S: Service<Req>, Req, K, Q, R>(#[pin] ResponseFuture<S, Req, K, Q, R>);

impl<S, Req, B, K, Q, R> Future for BodyFuture<S, Req, K, Q, R>
where
    S: Service<Req, Response = Response<B>> + Clone,
    B: Body,
    K: Classify<Response<B>, S::Error>,
    Q: RequestPolicy<Req>,
    R: RejectionHandler<Response<B>, S::Error>,
{
    type Output = Result<Response<ResponseBody<B>>, R::Error>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let (response, call) = ready!(self.project().0.poll_open(cx))?;
        let response = response.map(|body| ResponseBody::new(body, call).expire_if_unread());
        Poll::Ready(Ok(response))
    }
}

impl<S: Service<Req>, Req, K, Q, R> fmt::Debug for BodyFuture<S, Req, K, Q, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("BodyFuture").field(&self.0).finish()
    }
}
