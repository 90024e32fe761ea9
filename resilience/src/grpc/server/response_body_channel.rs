//! [`respond`]: reads a response body for a client that may stop reading it.
//!
//! # Design
//!
//! The call reads the whole response and passes it on through a channel. A body that is still open
//! after the headers is read by a task. The receiver cannot drive the call, because it stops
//! polling while the peer's flow control window is full, and the peer could then keep the handler's
//! stream alive beyond every timeout and its own deadline. A unary response that is complete with
//! its headers needs no task.

use std::future::{Future, pending, poll_fn};
use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use ::http::response::Parts;
use ::http::{HeaderMap, Response};
use bytes::Bytes;
use http_body::{Body as _, Frame};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tonic::body::Body;
use tonic::{Code, Status};

use crate::deadline::Deadline;
use crate::grpc::status_mapping::status_code;
use crate::pipeline::{OpenCall, Rejected};

/// The way a gRPC response ended: with only headers, at the end of its body, or with a body error.
#[derive(Debug)]
pub(super) enum Ending {
    /// A response that has no body or has its status in the headers. No part of it has been sent to
    /// the client yet.
    TrailersOnly(Response<Body>),
    /// The response body ended, with these trailers if it had any.
    Trailers(Option<HeaderMap>),
    /// Reading the response body failed with this status.
    Error(Status),
}

impl Ending {
    /// Returns the code that the response ended with, or `None` if it had no `grpc-status`.
    pub(super) fn code(&self) -> Option<Code> {
        match self {
            Self::TrailersOnly(response) => status_code(response.headers()),
            Self::Trailers(trailers) => status_code(trailers.as_ref()?),
            Self::Error(status) => Some(status.code()),
        }
    }

    fn into_last_frame(self) -> Option<Result<Frame<Bytes>, Status>> {
        match self {
            Self::TrailersOnly(response) => {
                let (head, _) = response.into_parts();
                let mut trailers = head.headers;
                trailers.remove(::http::header::CONTENT_TYPE);
                Some(Ok(Frame::trailers(trailers)))
            }
            Self::Trailers(trailers) => trailers.map(|trailers| Ok(Frame::trailers(trailers))),
            Self::Error(status) => Some(Err(status)),
        }
    }
}

/// Converts a status to a trailers-only response. If the client has already received response
/// headers, the status is sent as the trailers instead.
impl From<Status> for Ending {
    fn from(status: Status) -> Self {
        Self::TrailersOnly(status.into_http())
    }
}

/// The sending half of the response that [`respond`] returns.
#[derive(Debug)]
pub(super) struct ResponseSender {
    head: oneshot::Sender<Parts>,
    data: mpsc::Sender<Bytes>,
}

impl ResponseSender {
    /// Forwards the headers and data of `response` to the client, and returns how it ended, or the
    /// timeout of `call`. Reads at most two frames ahead of the receiver. A trailers-only response
    /// is returned without being forwarded.
    pub(super) async fn send(
        self,
        response: Response<Body>,
        call: &mut OpenCall,
    ) -> Result<Ending, Rejected> {
        if is_trailers_only(&response) {
            return Ok(Ending::TrailersOnly(response));
        }

        let (head, mut body) = response.into_parts();
        // The receiver owns this future until it has the headers.
        drop(self.head.send(head));

        loop {
            let next = poll_fn(|cx| call.poll_service(cx, |cx| poll_in_scope(&mut body, cx)));
            let data = match next.await? {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => data,
                    Err(frame) => return Ok(Ending::Trailers(frame.into_trailers().ok())),
                },
                Some(Err(status)) => return Ok(Ending::Error(status)),
                None => return Ok(Ending::Trailers(None)),
            };
            call.on_item()?;

            if call.wait_for_reader(self.data.send(data)).await?.is_err() {
                // The receiver has aborted this task, so the call counts as dropped.
                return pending().await;
            }
        }
    }
}

/// Returns whether `response` has no body, or has its status in the headers.
pub(super) fn is_trailers_only(response: &Response<Body>) -> bool {
    status_code(response.headers()).is_some() || response.body().is_end_stream()
}

/// Polls `body` in the scope of the current deadline, so that actors inherit it as in the handler.
fn poll_in_scope(
    body: &mut Body,
    cx: &mut Context<'_>,
) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
    match Deadline::current() {
        Some(deadline) => deadline.sync_scope(|| Pin::new(body).poll_frame(cx)),
        None => Pin::new(body).poll_frame(cx),
    }
}

/// Runs the future that `start` creates, and returns a response as soon as the future sends headers
/// through its `ResponseSender`, or completes. An unfinished future continues in a spawned task,
/// which is aborted if the response body is dropped.
pub(super) async fn respond<F, E>(
    start: impl FnOnce(ResponseSender) -> F,
) -> Result<Response<Body>, E>
where
    F: Future<Output = Result<Ending, E>> + Send + 'static,
{
    let (head, mut sent_head) = oneshot::channel();
    let (data, received) = mpsc::channel(1);
    let mut call = Box::pin(start(ResponseSender { head, data }));

    // Only the call sends the headers, so they need no waker of their own.
    let progress = poll_fn(|cx| {
        let polled = call.as_mut().poll(cx);
        let head = sent_head.try_recv().ok();
        if polled.is_pending() && head.is_none() {
            Poll::Pending
        } else {
            Poll::Ready((polled, head))
        }
    });

    let (call, head) = match progress.await {
        (Poll::Ready(ending), head) => match (ending?, head) {
            (Ending::TrailersOnly(response), None) => return Ok(response),
            (ending, head) => (CallProgress::Finished(Box::new(ending)), head),
        },
        (Poll::Pending, head) => {
            let deadline = Deadline::current();
            let task = tokio::spawn(async move {
                match deadline {
                    Some(deadline) => deadline.scope(call).await.ok(),
                    None => call.await.ok(),
                }
            });
            (CallProgress::Running(task), head)
        }
    };

    let head = head.expect("a body is read only after its headers were sent");
    let body = RelayedBody { received, call };
    Ok(Response::from_parts(head, Body::new(body)))
}

enum CallProgress {
    Running(JoinHandle<Option<Ending>>),
    Finished(Box<Ending>),
    Delivered,
}

/// A response body that yields the handler's data, and then the call's trailers or error. By then
/// the call has released its permits, so a client that has seen the status can immediately start
/// another call.
struct RelayedBody {
    received: mpsc::Receiver<Bytes>,
    call: CallProgress,
}

impl http_body::Body for RelayedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Some(data) = ready!(self.received.poll_recv(cx)) {
            return Poll::Ready(Some(Ok(Frame::data(data))));
        }

        if let CallProgress::Running(task) = &mut self.call {
            let ending = match ready!(Pin::new(task).poll(cx)) {
                Ok(Some(ending)) => ending,
                // The body panicked, or the runtime is shutting down.
                Ok(None) | Err(_) => Status::internal("response stream failed").into(),
            };
            self.call = CallProgress::Finished(Box::new(ending));
        }

        match mem::replace(&mut self.call, CallProgress::Delivered) {
            CallProgress::Finished(ending) => Poll::Ready(ending.into_last_frame()),
            _ => Poll::Ready(None),
        }
    }
}

impl Drop for RelayedBody {
    fn drop(&mut self) {
        if let CallProgress::Running(task) = &self.call {
            task.abort();
        }
    }
}
