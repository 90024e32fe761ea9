//! [`ResponseBody`]: keeps a call in its pipeline until the status arrives.
//!
//! # Design
//!
//! The status of a gRPC call follows the response body, but the caller needs the response before
//! that. The attempt that receives headers therefore passes its response on, and keeps running
//! until the body reports the status back. The body polls the pipeline's future, so no task is
//! spawned, and the permits are released before the caller sees the status.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use ::http::{HeaderMap, Response};
use bytes::Bytes;
use http_body::Frame;
use tokio::sync::{mpsc, oneshot};
use tonic::body::Body;
use tonic::{Code, Status};

use super::attempt_failure::{ClassifyCode, Failure};
use crate::grpc::Pushback;
use crate::grpc::status_mapping::status_code;

/// The future of a gRPC call through the pipeline. It returns `Some` response only if the status
/// was in the headers. A response with a body is delivered earlier, through a channel.
type PipelineCall = Pin<Box<dyn Future<Output = Result<Option<Response<Body>>, Status>> + Send>>;

/// The response of the attempt that was chosen to finish the call, with its body still unread. The
/// call is no longer retried or hedged.
pub(super) struct Committed {
    pub(super) response: Response<Body>,
    pub(super) classify: Arc<ClassifyCode>,
    /// The sender that completes the attempt with the result of reading its response body.
    pub(super) finish: oneshot::Sender<Result<(), Failure>>,
}

/// Drives `call` until it ends or an attempt receives response headers.
pub(super) async fn receive(
    mut call: PipelineCall,
    mut committed: mpsc::Receiver<Committed>,
) -> Result<Response<Body>, Status> {
    // Only `call` sends on the channel, so the channel does not need to wake this task.
    let ended = poll_fn(|cx| match call.as_mut().poll(cx) {
        Poll::Pending if !committed.is_empty() => Poll::Ready(None),
        polled => polled.map(Some),
    });
    if let Some(result) = ended.await {
        return Ok(result?.expect("an attempt with a body waits for the body to be read"));
    }

    let Committed {
        response,
        classify,
        finish,
    } = committed.try_recv().expect("the channel is not empty");

    Ok(response.map(|body| {
        Body::new(ResponseBody {
            body,
            classify,
            call: Some(call),
            finish: Some(finish),
            trailers: None,
        })
    }))
}

/// A response body that reports its end to the attempt that received it.
struct ResponseBody {
    body: Body,
    classify: Arc<ClassifyCode>,
    /// The pipeline call that this body drives, or `None` once it has completed.
    call: Option<PipelineCall>,
    /// The sender that reports the end of `body` to the attempt, or `None` once it has done so.
    finish: Option<oneshot::Sender<Result<(), Failure>>>,
    /// The server's trailers, withheld from the caller until the pipeline has recorded the result.
    trailers: Option<HeaderMap>,
}

impl ResponseBody {
    /// Returns the last item of this body, given the `error` of the pipeline call, if any. This is
    /// the server's trailers, without any pushback delay, if their code matches the call's result.
    /// Otherwise it is `error`.
    fn last_frame(&mut self, error: Option<Status>) -> Option<Result<Frame<Bytes>, Status>> {
        let code = error.as_ref().map_or(Code::Ok, Status::code);
        match self.trailers.take() {
            Some(mut trailers) if status_code(&trailers) == Some(code) => {
                // The server has run the call, so a handler must not forward this as a refusal.
                Pushback::remove_delay(&mut trailers);
                Some(Ok(Frame::trailers(trailers)))
            }
            _ => error.map(Err),
        }
    }
}

impl http_body::Body for ResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        while let Some(call) = &mut this.call {
            // The call is polled first, so that a stream that is always ready still times out.
            if let Poll::Ready(result) = call.as_mut().poll(cx) {
                this.call = None;
                this.body = Body::empty();
                return Poll::Ready(this.last_frame(result.err()));
            }

            if this.finish.is_none() {
                return Poll::Pending;
            }

            let result = match ready!(Pin::new(&mut this.body).poll_frame(cx)) {
                Some(Ok(frame)) => match frame.into_trailers() {
                    Ok(trailers) => Failure::check(this.trailers.insert(trailers), &*this.classify),
                    Err(data) => return Poll::Ready(Some(Ok(data))),
                },
                Some(Err(status)) => Err(Failure::from_body_error(status)),
                None => Failure::check(&mut HeaderMap::new(), &*this.classify),
            };

            if let Some(finish) = this.finish.take() {
                // If the attempt has ended, the call already has another result.
                drop(finish.send(result));
            }
        }

        Poll::Ready(None)
    }
}
