//! [`Handler`]: the inner service, with the pipeline's timeout as its deadline.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use ::http::header::CONTENT_TYPE;
use ::http::{Request, Response};
use bytes::Bytes;
use tonic::Status;
use tonic::body::Body;
use tower_service::Service;

use super::response_body_channel::Ending;
use crate::deadline::Deadline;
use crate::grpc::pushback::Pushback;

pub(super) type BoxError = Box<dyn std::error::Error + Send + Sync>;
pub(super) type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// A wrapper for the inner gRPC service that runs it in the scope of the current deadline.
#[derive(Debug, Clone)]
pub(super) struct Handler<S>(pub(super) S);

impl<S, B> Service<Request<Body>> for Handler<S>
where
    S: Service<Request<Body>, Response = Response<B>, Future: Send + 'static>,
    B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<Result<Response<Body>, S::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let response = self.0.call(request);
        let response = async move { Ok(response.await?.map(Body::new)) };

        // A server's timeout is the latest deadline of its requests. Actors inherit only a scope,
        // so without this one they would see whatever time a client has asked for.
        match Deadline::current() {
            Some(deadline) => Box::pin(deadline.scope(response)),
            None => Box::pin(response),
        }
    }
}

/// Removes the pushback delay from a status that follows the response headers, or that the handler
/// forwarded from another server. The handler has run, but the client could take the delay as proof
/// that the call had no effect. A delay in a trailers-only status that the handler created itself
/// is kept.
pub(super) fn remove_false_refusal(ending: &mut Ending) {
    match ending {
        Ending::TrailersOnly(response) if is_forwarded(response) => {
            Pushback::remove_delay(response.headers_mut());
        }
        Ending::Trailers(Some(trailers)) => Pushback::remove_delay(trailers),
        _ => {}
    }
}

/// Returns whether the handler returned a status that it received from another server. tonic keeps
/// all headers of such a response as metadata, including the mandatory content type.
fn is_forwarded(response: &Response<Body>) -> bool {
    response
        .extensions()
        .get::<Status>()
        .is_some_and(|status| status.metadata().as_ref().contains_key(CONTENT_TYPE))
}
