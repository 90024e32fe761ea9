//! [`GrpcServerService`]: a gRPC service wrapped in a pipeline.

use std::future::{Future, poll_fn, ready};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use ::http::{Request, Response};
use bytes::Bytes;
use tonic::body::Body;
use tonic::server::NamedService;
use tonic::{Code, Status};
use tower_layer::Layer;
use tower_service::Service;

use super::client_deadline::ClientDeadline;
use super::handler::{BoxError, BoxFuture, Handler, remove_false_refusal};
use super::layer::GrpcServerLayer;
use super::refusal::rejection_status;
use super::request_body::RequestBody;
use super::response_body_channel::{Ending, ResponseSender, is_trailers_only, respond};
use crate::classification::Classification;
use crate::grpc::status_mapping::status_code;
use crate::grpc::timeout_header::parse_timeout;
use crate::pipeline::{CallOptions, Rejected};

/// A gRPC service wrapped in a [`Pipeline`](crate::Pipeline). Created by [`GrpcServerLayer`].
///
/// `poll_ready` always returns ready. Rejections are responses, so the only errors are those of the
/// inner service.
///
/// # Panics
///
/// The response future must be polled in a tokio runtime with timers enabled.
///
/// # Cancel safety
///
/// Dropping the response future or the response body cancels the handler and releases all permits.
#[derive(Debug, Clone)]
pub struct GrpcServerService<S> {
    inner: S,
    layer: GrpcServerLayer,
}

impl<S> Layer<S> for GrpcServerLayer {
    type Service = GrpcServerService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        let layer = self.clone();
        GrpcServerService { inner, layer }
    }
}

impl<S: NamedService> NamedService for GrpcServerService<S> {
    const NAME: &'static str = S::NAME;
}

impl<S, ReqBody, ResBody> Service<Request<ReqBody>> for GrpcServerService<S>
where
    S: Service<Request<Body>, Response = Response<ResBody>> + Clone + Send + 'static,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
    ReqBody: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    ResBody: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<Result<Response<Body>, S::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<ReqBody>) -> Self::Future {
        // Read here and not in the future, because tonic starts its timer when this method returns.
        let deadline = match parse_timeout(request.headers()) {
            Ok(timeout) => timeout.map(ClientDeadline::after),
            Err(error) => {
                let status = Status::internal(error.to_string());
                return Box::pin(ready(Ok(status.into_http())));
            }
        };

        let request = request.map(Body::new);
        let layer = self.layer.clone();
        let handler = Handler(self.inner.clone());
        Box::pin(respond(move |sender| {
            let call = Box::pin(run_call(layer, handler, request, sender, deadline));
            enforce(deadline, call)
        }))
    }
}

async fn enforce<E>(
    deadline: Option<ClientDeadline>,
    call: impl Future<Output = Result<Ending, E>>,
) -> Result<Ending, E> {
    let result = match deadline {
        Some(deadline) => deadline.run(call).await,
        None => Some(call.await),
    };
    result.unwrap_or_else(|| Ok(Status::deadline_exceeded("deadline exceeded").into()))
}

/// Calls `handler` at most once, through the pipeline unless the request is exempt, and passes its
/// response to `sender`.
async fn run_call<H>(
    layer: GrpcServerLayer,
    handler: H,
    request: Request<Body>,
    sender: ResponseSender,
    deadline: Option<ClientDeadline>,
) -> Result<Ending, H::Error>
where
    H: Service<Request<Body>, Response = Response<Body>> + Clone,
{
    let (head, inner) = request.into_parts();
    let (pipeline, options) = if (layer.is_exempt)(&head) {
        (&layer.unrestricted, CallOptions::new())
    } else {
        (&layer.pipeline, (layer.options)(&head))
    };

    let request_failed = Arc::new(AtomicBool::new(false));
    let failed = Arc::clone(&request_failed);
    let request = Request::from_parts(head, Body::new(RequestBody { inner, failed }));

    let classify_code = |code: Option<Code>| {
        let is_out_of_time = || deadline.is_some_and(ClientDeadline::is_nearly_expired);
        match code {
            // One client's cancellations and short deadlines must not open the breaker for all.
            _ if request_failed.load(Ordering::Relaxed) => Classification::Ignored,
            Some(Code::DeadlineExceeded | Code::Cancelled) if is_out_of_time() => {
                Classification::Ignored
            }
            Some(code) => (layer.classify)(code),
            None => Classification::Ignored,
        }
    };
    let classify = |result: &Result<Response<Body>, H::Error>| match result {
        Ok(response) if is_trailers_only(response) => {
            classify_code(status_code(response.headers()))
        }
        Ok(_) => Classification::Success,
        Err(_) if request_failed.load(Ordering::Relaxed) => Classification::Ignored,
        Err(_) => Classification::Unknown,
    };
    let to_status =
        |rejected: Rejected| rejection_status(rejected, deadline.map(ClientDeadline::remaining));

    let response = pipeline
        .layer()
        .once()
        .classify(classify)
        .options(|_: &Request<Body>| options)
        .on_rejection(|rejected| to_status(rejected).into_http())
        .layer(handler)
        .call(request);
    let mut response = pin!(response);
    let (response, call) = poll_fn(|cx| response.as_mut().poll_open(cx)).await?;
    let Some(mut call) = call else {
        return Ok(Ending::TrailersOnly(response));
    };

    match sender.send(response, &mut call).await {
        Ok(mut ending) => {
            call.finish(classify_code(ending.code()), None);
            remove_false_refusal(&mut ending);
            Ok(ending)
        }
        Err(timeout) => Ok(to_status(timeout).into()),
    }
}
