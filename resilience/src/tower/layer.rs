//! [`PipelineLayer`]: a pipeline as a tower layer.

use std::convert::identity;

use tower_layer::Layer;

use super::rejection_handler::{AsBoxedErrors, AsErrors};
use super::request_cloning::{CloneWith, Cloned, Once, OptionsFor};
use super::service::PipelineService;
use crate::pipeline::{CallOptions, Pipeline, Rejected, RetryAfter, Unclassified};

/// A tower layer that wraps services in a [`Pipeline`]. Created by [`Pipeline::layer`].
///
/// All services created from the layer, and all their clones, share the pipeline's state. A limit
/// therefore applies across all connections of a server.
///
/// The methods configure behavior that depends on the request and response types, like those of
/// [`Pipeline::call_builder`]. Call [`classify`](Self::classify) before
/// [`retry_after`](Self::retry_after), and [`once`](Self::once) or
/// [`clone_request`](Self::clone_request) before [`options`](Self::options).
#[derive(Debug, Clone)]
#[must_use = "a layer does nothing until it is applied to a service"]
pub struct PipelineLayer<K = Unclassified, Q = Cloned, R = AsErrors> {
    pub(super) pipeline: Pipeline,
    pub(super) classifier: K,
    pub(super) request_policy: Q,
    pub(super) rejection_handler: R,
}

impl Pipeline {
    /// Returns a [tower layer](crate::tower) that applies this pipeline.
    ///
    /// Requests are cloned for retries, so they must implement [`Clone`]. For other request types,
    /// use [`once`](PipelineLayer::once) or [`clone_request`](PipelineLayer::clone_request).
    ///
    /// A call ends when the inner service responds. For HTTP, `PipelineLayer::until_body_ends`
    /// extends it to the response body (feature `http`).
    pub fn layer(&self) -> PipelineLayer {
        PipelineLayer {
            pipeline: self.clone(),
            classifier: Unclassified,
            request_policy: Cloned,
            rejection_handler: AsErrors,
        }
    }
}

impl<S, K: Clone, Q: Clone, R: Clone> Layer<S> for PipelineLayer<K, Q, R> {
    type Service = PipelineService<S, K, Q, R>;

    fn layer(&self, inner: S) -> Self::Service {
        PipelineService {
            inner,
            layer: self.clone(),
        }
    }
}

impl<Q, R> PipelineLayer<Unclassified, Q, R> {
    /// Sets the classifier that decides which results the policies count as failures. By default, a
    /// response is a success and an error is a failure with an unknown outcome.
    ///
    /// If the request was never sent, because the inner service was not ready in time or
    /// `poll_ready` failed, a classification of `Unknown` is changed to `Refused`.
    pub fn classify<K>(self, classifier: K) -> PipelineLayer<K, Q, R> {
        self.map_parts(|_| classifier, identity, identity)
    }
}

impl<K, R> PipelineLayer<K, Cloned, R> {
    /// Sends each request at most once, so requests do not need to implement [`Clone`].
    ///
    /// Intended for pipelines without a retry, such as on a server. If the pipeline has a retry, it
    /// applies only to requests that were never sent, because a policy rejected them or the inner
    /// service was not ready.
    pub fn once(self) -> PipelineLayer<K, Once, R> {
        self.map_parts(identity, |_| Once, identity)
    }

    /// Sets the function that clones a request for a retry. `clone_fn` returns `None` for a request
    /// that must not be sent twice, such as a POST or one with a streaming body. Such a request
    /// uses no retry budget.
    ///
    /// The function is called before each attempt that another attempt may follow, and never before
    /// the last attempt.
    pub fn clone_request<Req, F>(self, clone_fn: F) -> PipelineLayer<K, CloneWith<F>, R>
    where
        F: Fn(&Req) -> Option<Req>,
    {
        self.map_parts(identity, |_| CloneWith(clone_fn), identity)
    }
}

impl<K, Q> PipelineLayer<K, Q, AsErrors> {
    /// Makes the service's error type `Box<dyn Error + Send + Sync>`, tower's `BoxError`. A
    /// rejection can be downcast to [`Rejected`]. Errors from the inner service lose their outcome.
    ///
    /// Use this between layers that box their errors, such as tower's `Timeout` and `Buffer`: a
    /// [`CallError`](crate::pipeline::CallError) of a boxed error does not implement `Error`.
    pub fn boxed_errors(self) -> PipelineLayer<K, Q, AsBoxedErrors> {
        self.map_parts(identity, identity, |_| AsBoxedErrors)
    }

    /// Converts policy rejections to responses with `to_response`, so that the service keeps the
    /// inner service's error type. Use this in servers whose services must be infallible.
    ///
    /// Errors from the inner service pass through unchanged, without their outcome.
    pub fn on_rejection<T, F>(self, to_response: F) -> PipelineLayer<K, Q, F>
    where
        F: Fn(Rejected) -> T,
    {
        self.map_parts(identity, identity, |_| to_response)
    }
}

impl<K, Q, R> PipelineLayer<K, Q, R> {
    /// Sets a closure that extracts the retry delay requested by the service from a result. The
    /// classification of results is unchanged.
    pub fn retry_after<H>(self, extract: H) -> PipelineLayer<RetryAfter<K, H>, Q, R> {
        self.map_parts(
            |classifier| RetryAfter {
                classifier,
                extract,
            },
            identity,
            identity,
        )
    }

    /// Sets a closure that returns the [`CallOptions`] of each request, such as its idempotency,
    /// cost and priority.
    pub fn options<Req, F>(self, options: F) -> PipelineLayer<K, OptionsFor<Q, F>, R>
    where
        F: Fn(&Req) -> CallOptions,
    {
        self.map_parts(
            identity,
            |request_policy| OptionsFor {
                inner: request_policy,
                options,
            },
            identity,
        )
    }

    fn map_parts<K2, Q2, R2>(
        self,
        map_classifier: impl FnOnce(K) -> K2,
        map_request_policy: impl FnOnce(Q) -> Q2,
        map_rejection_handler: impl FnOnce(R) -> R2,
    ) -> PipelineLayer<K2, Q2, R2> {
        PipelineLayer {
            pipeline: self.pipeline,
            classifier: map_classifier(self.classifier),
            request_policy: map_request_policy(self.request_policy),
            rejection_handler: map_rejection_handler(self.rejection_handler),
        }
    }
}
