//! [`GrpcServerService`]: a gRPC service wrapped in a pipeline.

use std::future::{Future, poll_fn, ready};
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
use super::layer::GrpcServerLayer;
use super::refusal::rejection_status;
use super::request_body::RequestBody;
use super::response_body_channel::{Ending, respond};
use super::response_forwarding_service::{BoxError, BoxFuture, Exchange, Handler};
use crate::classification::Classification;
use crate::grpc::timeout_header::parse_timeout;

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
            let call = start_call(&layer, handler, (request, sender), deadline);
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

/// Returns a future that calls `handler` at most once, through the pipeline unless the request is
/// exempt.
fn start_call<H>(
    layer: &GrpcServerLayer,
    mut handler: H,
    (request, sender): Exchange,
    deadline: Option<ClientDeadline>,
) -> BoxFuture<Result<Ending, H::Error>>
where
    H: Service<Exchange, Response = Ending, Future: Send, Error: Send> + Clone + Send + 'static,
{
    let (head, inner) = request.into_parts();
    if (layer.is_exempt)(&head) {
        return Box::pin(async move {
            poll_fn(|cx| handler.poll_ready(cx)).await?;
            let request = Request::from_parts(head, inner);
            handler.call((request, sender)).await
        });
    }

    let options = (layer.options)(&head);
    let request_failed = Arc::new(AtomicBool::new(false));
    let body = RequestBody {
        inner,
        failed: Arc::clone(&request_failed),
    };
    let request = Request::from_parts(head, Body::new(body));

    let classify_code = Arc::clone(&layer.classify);
    let classify = move |result: &Result<Ending, H::Error>| {
        let is_out_of_time = || deadline.is_some_and(ClientDeadline::is_nearly_expired);
        match result.as_ref().map(Ending::code) {
            // One client's cancellations and short deadlines must not open the breaker for all.
            _ if request_failed.load(Ordering::Relaxed) => Classification::Ignored,
            Ok(Some(Code::DeadlineExceeded | Code::Cancelled)) if is_out_of_time() => {
                Classification::Ignored
            }
            Ok(Some(code)) => classify_code(code),
            Ok(None) => Classification::Ignored,
            Err(_) => Classification::Unknown,
        }
    };

    let mut service = layer
        .pipeline
        .layer()
        .once()
        .classify(classify)
        .options(move |_: &Exchange| options)
        .on_rejection(move |rejected| {
            let remaining = deadline.map(ClientDeadline::remaining);
            Ending::from(rejection_status(rejected, remaining))
        })
        .layer(handler);
    Box::pin(service.call((request, sender)))
}
