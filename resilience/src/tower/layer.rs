//! [`PipelineLayer`]: a pipeline as a tower layer.

use tower_layer::Layer;

use super::reject::{AsErrors, AsResponse};
use super::request_policy::{CloneWith, Cloned, Once, OptionsFor};
use super::service::PipelineService;
use crate::pipeline::{CallOptions, Pipeline, Rejected, RetryAfter, Unclassified};

/// Puts a [`Pipeline`] around services; made by [`Pipeline::layer`].
///
/// Every service it is applied to shares the state of the pipeline, however often it is applied and
/// however often they are cloned: one limit is one limit for all connections of a server.
///
/// What depends on the types is said with its methods, as with those of
/// [`Pipeline::with`] at a call: [`classify`](Self::classify) comes before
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
    /// This pipeline as a [tower layer](crate::tower).
    ///
    /// Requests are cloned for repeats, so they have to be [`Clone`]; of others say
    /// [`once`](PipelineLayer::once) or [`clone_request`](PipelineLayer::clone_request).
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
    /// Sets what a response or an error means to the policies. Without, a response is a success
    /// and an error a failure of unknown effect.
    ///
    /// A request that was not sent, as the inner service was not ready in time or failed to become
    /// so, was *refused*, where the classifier says no more than that its effect is unknown.
    pub fn classify<K>(self, classifier: K) -> PipelineLayer<K, Q, R> {
        self.map_parts(
            |_| classifier,
            |request_policy| request_policy,
            |rejection_handler| rejection_handler,
        )
    }
}

impl<K, R> PipelineLayer<K, Cloned, R> {
    /// Sends each request once, whatever the pipeline would repeat: requests need not be [`Clone`].
    /// For pipelines without a retry, as of a server. Where there is one, it has effect only on
    /// requests that were not sent, as the inner service was not ready.
    pub fn once(self) -> PipelineLayer<K, Once, R> {
        self.map_parts(
            |classifier| classifier,
            |_| Once,
            |rejection_handler| rejection_handler,
        )
    }

    /// Sets how a request is copied for a repeat. `None` says that it is not to be repeated, as a
    /// POST or a body that is a stream.
    ///
    /// It is called before each attempt that may be followed by another, as far as the pipeline
    /// knows, and never before the last one.
    pub fn clone_request<Req, F>(self, clone_fn: F) -> PipelineLayer<K, CloneWith<F>, R>
    where
        F: Fn(&Req) -> Option<Req>,
    {
        self.map_parts(
            |classifier| classifier,
            |_| CloneWith(clone_fn),
            |rejection_handler| rejection_handler,
        )
    }
}

impl<K, Q> PipelineLayer<K, Q, AsErrors> {
    /// Answers calls that a policy has ended with a response, so that the error of the service
    /// stays that of the inner one: for servers, whose services never fail.
    ///
    /// The inner service's own errors pass through, without what is known of their effect.
    pub fn on_rejection<T, F>(self, to_response: F) -> PipelineLayer<K, Q, AsResponse<F>>
    where
        F: Fn(Rejected) -> T,
    {
        self.map_parts(
            |classifier| classifier,
            |request_policy| request_policy,
            |_| AsResponse(to_response),
        )
    }
}

impl<K, Q, R> PipelineLayer<K, Q, R> {
    /// Finds in a result when the service asks to be called again; the verdicts stay as they are.
    pub fn retry_after<H>(self, extract: H) -> PipelineLayer<RetryAfter<K, H>, Q, R> {
        self.map_parts(
            |classifier| RetryAfter {
                classifier,
                extract,
            },
            |request_policy| request_policy,
            |rejection_handler| rejection_handler,
        )
    }

    /// Sets what each request asks of the policies: whether it may be repeated where its effect is
    /// unknown, its cost, its priority.
    pub fn options<Req, F>(self, options: F) -> PipelineLayer<K, OptionsFor<Q, F>, R>
    where
        F: Fn(&Req) -> CallOptions,
    {
        self.map_parts(
            |classifier| classifier,
            |request_policy| OptionsFor {
                inner: request_policy,
                options,
            },
            |rejection_handler| rejection_handler,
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
