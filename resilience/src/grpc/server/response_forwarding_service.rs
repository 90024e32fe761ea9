//! [`Handler`]: the inner service, adapted so that a call lasts until its response ends.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use ::http::header::CONTENT_TYPE;
use ::http::{Request, Response};
use bytes::Bytes;
use tonic::Status;
use tonic::body::Body;
use tower_service::Service;

use super::response_body_channel::{Ending, ResponseSender};
use crate::deadline::Deadline;
use crate::grpc::pushback::Pushback;

pub(super) type BoxError = Box<dyn std::error::Error + Send + Sync>;
pub(super) type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// An incoming gRPC request, and the sender that passes its response on to the client.
pub(super) type Exchange = (Request<Body>, ResponseSender);

/// A wrapper for the inner gRPC service whose future also forwards the response body to the client,
/// so that the pipeline's permits and timeouts apply until the response ends.
#[derive(Debug, Clone)]
pub(super) struct Handler<S>(pub(super) S);

impl<S, B> Service<Exchange> for Handler<S>
where
    S: Service<Request<Body>, Response = Response<B>, Future: Send + 'static>,
    B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    type Response = Ending;
    type Error = S::Error;
    type Future = BoxFuture<Result<Ending, S::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, (request, sender): Exchange) -> Self::Future {
        let response = self.0.call(request);
        let exchange = async move {
            let response = response.await?.map(Body::new);
            let mut ending = sender.send(response).await;
            remove_false_refusal(&mut ending);
            Ok(ending)
        };

        // A server's timeout is the latest deadline of its requests. Actors inherit only a scope,
        // so without this one they would see whatever time a client has asked for.
        match Deadline::current() {
            Some(deadline) => Box::pin(deadline.scope(exchange)),
            None => Box::pin(exchange),
        }
    }
}

/// Removes the pushback delay from a status that follows the response headers, or that the handler
/// forwarded from another server. The handler has run, but the client could take the delay as proof
/// that the call had no effect. A delay in a trailers-only status that the handler created itself
/// is kept.
fn remove_false_refusal(ending: &mut Ending) {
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
