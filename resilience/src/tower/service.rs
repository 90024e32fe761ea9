//! [`PipelineService`]: a tower service wrapped in a pipeline.

use std::task::{Context, Poll};

use tower_service::Service;

use super::attempt::AttemptFactory;
use super::future::ResponseFuture;
use super::layer::PipelineLayer;
use super::rejection_handler::RejectionHandler;
use super::request_cloning::RequestPolicy;
use crate::pipeline::{CallFuture, Classify};

/// A service wrapped in a [`Pipeline`](crate::Pipeline). Created by [`PipelineLayer`].
///
/// All services created from the same pipeline, and their clones, share the state of the policies.
///
/// `poll_ready` always returns ready and reserves nothing. All waiting happens in the response
/// future, where the timeouts apply and dropping the future releases the permits. Each attempt
/// clones the inner service and calls the clone once it is ready.
#[derive(Debug, Clone)]
pub struct PipelineService<S, K, Q, R> {
    pub(super) inner: S,
    pub(super) layer: PipelineLayer<K, Q, R>,
}

impl<S, Req, K, Q, R> Service<Req> for PipelineService<S, K, Q, R>
where
    S: Service<Req> + Clone,
    K: Classify<S::Response, S::Error> + Clone,
    Q: RequestPolicy<Req> + Clone,
    R: RejectionHandler<S::Response, S::Error> + Clone,
{
    type Response = S::Response;
    type Error = R::Error;
    type Future = ResponseFuture<S, Req, K, Q, R>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), R::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Req) -> Self::Future {
        let PipelineLayer {
            pipeline,
            classifier,
            request_policy,
            rejection_handler,
        } = self.layer.clone();

        let options = request_policy.options(&request);
        let attempt_factory = AttemptFactory::new(self.inner.clone(), request, request_policy);
        ResponseFuture {
            call: CallFuture::new(pipeline, options, classifier, attempt_factory),
            rejection_handler,
        }
    }
}
