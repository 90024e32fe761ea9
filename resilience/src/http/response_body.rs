//! [`ResponseBody`]: an HTTP body that keeps its call in a pipeline.

use std::error::Error;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::{fmt, io};

use http_body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use pin_project::pin_project;
use tokio::task::AbortHandle;

use crate::classification::Classification;
use crate::pipeline::{OpenCall, Rejected};

type BoxError = Box<dyn Error + Send + Sync>;

/// The body of an HTTP response whose call stays in its pipeline until the body ends.
///
/// Its error is either that of the inner body, which counts as a failure, or a timeout that
/// downcasts to [`Rejected`].
///
/// Requires the feature `http`.
///
/// # Panics
///
/// If the call has a timeout, the body must be polled in a tokio runtime with timers enabled.
///
/// # Cancel safety
///
/// Dropping the body releases all permits, and does not count as a failure.
#[cfg_attr(
    not(feature = "tower"),
    allow(unreachable_pub, reason = "only the `tower` module exports it")
)]
#[pin_project]
pub struct ResponseBody<B> {
    /// The inner body, or `None` after an error. Declared first, to be dropped before the permits.
    #[pin]
    body: Option<B>,
    /// The call, or `None` if there is nothing left to read or the body stands for a rejection.
    call: Option<SharedCall>,
}

/// A call that a task may end while nothing polls its body.
struct SharedCall {
    call: Arc<Mutex<OpenCall>>,
    expiry_task: Option<AbortHandle>,
}

impl Drop for SharedCall {
    fn drop(&mut self) {
        if let Some(task) = &self.expiry_task {
            task.abort();
        }
    }
}

impl<B: Body> ResponseBody<B> {
    pub(crate) fn new(body: B, call: Option<OpenCall>) -> Self {
        // Nothing needs to poll an empty body, so its call ends here.
        let call = call.filter(|_| !body.is_end_stream());
        let call = call.map(|call| SharedCall {
            call: Arc::new(Mutex::new(call)),
            expiry_task: None,
        });

        Self {
            body: Some(body),
            call,
        }
    }

    /// Releases the permits at the call's deadline even if the body is not being polled. A server
    /// stops polling while its client does not read, so that client could keep them forever.
    #[cfg(feature = "tower")]
    pub(crate) fn expire_if_unread(mut self) -> Self {
        let Some(shared) = &mut self.call else {
            return self;
        };

        let call = shared.call.lock();
        let deadline = call.deadline().filter(|_| !call.is_finished());
        drop(call);

        // A weak reference, so that dropping the body releases the permits at once.
        let call = Arc::downgrade(&shared.call);
        shared.expiry_task = deadline.map(|deadline| {
            let task = tokio::spawn(async move {
                tokio::time::sleep_until(deadline).await;
                if let Some(call) = call.upgrade() {
                    // The reader gets the same error if it returns.
                    drop(call.lock().check_deadline());
                }
            });
            task.abort_handle()
        });
        self
    }
}

impl<B: Body<Error: Into<BoxError>>> Body for ResponseBody<B> {
    type Data = B::Data;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, BoxError>>> {
        let mut this = self.project();
        let Some(mut body) = this.body.as_mut().as_pin_mut() else {
            return Poll::Ready(None);
        };
        let Some(shared) = this.call else {
            return body.poll_frame(cx).map_err(Into::into);
        };

        let mut call = shared.call.lock();
        let next = match ready!(call.poll_next(cx, |cx| body.as_mut().poll_frame(cx))) {
            Ok(Some(Err(error))) => {
                call.finish(Classification::Unknown, None);
                Some(Err(error.into()))
            }
            Ok(next) => next.map(|frame| frame.map_err(Into::into)),
            Err(timeout) => Some(Err(timeout_error(timeout))),
        };
        drop(call);

        match &next {
            // A reader that knows the length of the body does not poll for its end.
            Some(Ok(frame)) if frame.is_trailers() || body.is_end_stream() => *this.call = None,
            Some(Ok(_)) => {}
            Some(Err(_)) => {
                this.body.set(None);
                *this.call = None;
            }
            None => *this.call = None,
        }

        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(B::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map(B::size_hint).unwrap_or_default()
    }
}

/// Gives `timeout` a source that `reqwest::Error::is_timeout` recognizes.
fn timeout_error(timeout: Rejected) -> BoxError {
    let source = io::Error::new(io::ErrorKind::TimedOut, "response body timed out");
    timeout.with_source(Some(source)).into()
}

impl<B> fmt::Debug for ResponseBody<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ResponseBody").finish_non_exhaustive()
    }
}
