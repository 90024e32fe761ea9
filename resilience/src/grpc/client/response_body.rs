//! [`ResponseBody`]: keeps a call in its pipeline until the status arrives.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use ::http::{HeaderMap, Response};
use bytes::Bytes;
use http_body::{Body as _, Frame};
use tonic::Status;
use tonic::body::Body;

use super::attempt::{Answer, Attempt};
use super::attempt_failure::{Failure, FailureClassifier};
use crate::classification::Classification;
use crate::grpc::Pushback;
use crate::grpc::status_mapping::status_code;
use crate::pipeline::OpenCall;

type NextFrame = Option<Result<Frame<Bytes>, Status>>;

/// Returns the response in `answer`, which ends `call` when its status is read.
pub(super) fn until_status(answer: Answer, mut call: OpenCall) -> Response<Body> {
    let Answer { response, attempt } = answer;
    if status_code(response.headers()).is_some() {
        call.finish(Classification::Success, None);
        return response;
    }

    response.map(|body| {
        let body = Some(body);
        Body::new(ResponseBody(Some(Exchange {
            body,
            attempt,
            call,
        })))
    })
}

/// A response body that releases the permits before the caller sees the status. It is `None` after
/// that, which also cancels the request stream.
struct ResponseBody(Option<Exchange>);

/// The streams of a call, and its permits. They are dropped in this order.
struct Exchange {
    /// The server's body, or `None` if it failed so close to the deadline that the call waits for
    /// its own timeout.
    body: Option<Body>,
    attempt: Attempt,
    call: OpenCall,
}

impl Exchange {
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<NextFrame> {
        loop {
            let poll_body = |cx: &mut Context<'_>| match &mut self.body {
                Some(body) => Pin::new(body).poll_frame(cx),
                None => Poll::Pending,
            };

            let mut trailers = None;
            let result = match ready!(self.call.poll_service(cx, poll_body))? {
                Some(Ok(frame)) => match frame.into_trailers() {
                    Ok(received) => self.attempt.check_status(trailers.insert(received)),
                    Err(data) => {
                        self.call.on_item()?;
                        return Poll::Ready(Some(Ok(data)));
                    }
                },
                Some(Err(status)) => Err(Failure::from_body_error(status)),
                None => self.attempt.check_status(&mut HeaderMap::new()),
            };

            match result.map_err(|failure| self.attempt.close(failure)) {
                Ok(()) => {
                    self.call.finish(Classification::Success, None);
                    return Poll::Ready(trailers.map(|trailers| Ok(trailers_frame(trailers))));
                }
                Err(Some(failure)) => return Poll::Ready(Some(self.fail(failure, trailers))),
                Err(None) => self.body = None,
            }
        }
    }

    /// Finishes the call with `failure`. Returns the server's `trailers` if they have its code, and
    /// otherwise its status.
    fn fail(
        &mut self,
        failure: Failure,
        trailers: Option<HeaderMap>,
    ) -> Result<Frame<Bytes>, Status> {
        let result = Err::<!, _>(failure);
        let classified = self.call.fail(&FailureClassifier, &result);

        let Err(Failure { mut status, .. }) = result;
        if let Err(rejected) = classified {
            return Err(rejected.with_source(Some(status)).into());
        }

        match trailers {
            Some(trailers) if status_code(&trailers) == Some(status.code()) => {
                Ok(trailers_frame(trailers))
            }
            _ => {
                Pushback::remove_delay(status.metadata_mut().as_mut());
                Err(status)
            }
        }
    }
}

fn trailers_frame(mut trailers: HeaderMap) -> Frame<Bytes> {
    // The server has run the call, so a handler must not forward this as a refusal.
    Pushback::remove_delay(&mut trailers);
    Frame::trailers(trailers)
}

impl http_body::Body for ResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<NextFrame> {
        let Some(exchange) = &mut self.0 else {
            return Poll::Ready(None);
        };

        let next = ready!(exchange.poll_frame(cx));
        if exchange.call.is_finished() {
            self.0 = None;
        }
        Poll::Ready(next)
    }
}
