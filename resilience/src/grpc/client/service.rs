//! [`GrpcClient`]: a tonic channel wrapped in a pipeline.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use ::http::{Request, Response};
use bytes::Bytes;
use tonic::Status;
use tonic::body::Body;
use tower_service::Service;

use super::attempt::AttemptFactory;
use super::attempt_failure::{BoxError, FailureClassifier, into_status};
use super::layer::GrpcClientLayer;
use super::response_body::until_status;
use crate::deadline::{self, Deadline};
use crate::grpc::parse_timeout;
use crate::pipeline::{CallFuture, CallOptions};

/// A tonic channel wrapped in a [`Pipeline`](crate::Pipeline). Created by
/// [`Pipeline::grpc_client`](crate::Pipeline::grpc_client); see the [module documentation](super).
///
/// Clones share the state of the policies. `poll_ready` always returns ready: each attempt waits
/// for its own clone of the channel, so that the timeouts cover the wait.
///
/// # Cancel safety
///
/// Dropping the response future or the response stream cancels the call, including its request
/// stream, and releases its permits. See the pitfalls in `docs/resilience/grpc.md` in the
/// repository for a server that has stopped reading.
#[derive(Debug, Clone)]
pub struct GrpcClient<S> {
    pub(super) channel: S,
    pub(super) layer: GrpcClientLayer,
}

impl<S, B> Service<Request<Body>> for GrpcClient<S>
where
    S: Service<Request<Body>, Response = Response<B>> + Clone + Send + 'static,
    S::Error: Into<BoxError>,
    S::Future: Send,
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    type Response = Response<Body>;
    type Error = Status;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Status>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let Self { channel, layer } = self.clone();
        Box::pin(async move {
            let timeout = parse_timeout(request.headers())
                .map_err(|error| Status::invalid_argument(error.to_string()))?;
            let deadline = timeout
                .map(Deadline::after)
                .into_iter()
                .chain(Deadline::current())
                .min();

            let options = request
                .extensions()
                .get::<CallOptions>()
                .copied()
                .unwrap_or_else(|| (layer.options)(request.uri().path()))
                .retry_after_replaces_backoff();

            let attempts = AttemptFactory::new(channel, request, &layer);
            let call = async move {
                let options = options.enforce_deadline(&layer.pipeline);
                CallFuture::new(layer.pipeline, options, FailureClassifier, attempts)
                    .open()
                    .await
            };

            // The call must enforce the deadline itself, even if an enclosing pipeline does so too,
            // because its response stream can be read outside that pipeline.
            let call = deadline::none(async move {
                match deadline {
                    Some(deadline) => deadline.scope(call).await,
                    None => call.await,
                }
            });

            let (answer, call) = call.await.map_err(into_status)?;
            Ok(until_status(answer, call))
        })
    }
}
