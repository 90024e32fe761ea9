//! [`with_deadline`]: limits the time to read a response body.
//!
//! # Design
//!
//! `Request::timeout_mut` would also cover the body. It is not used because it replaces the
//! client's own timeout, even a shorter one, and would race with the pipeline's timer.

use std::error::Error;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use ::reqwest::{Body, Response, ResponseBuilderExt};
use bytes::Bytes;
use http_body::{Frame, SizeHint};
use pin_project::pin_project;
use tokio::time::{Sleep, sleep_until};

use crate::deadline::Deadline;

/// Returns `response` with a body that fails if it is not read completely by `deadline`.
pub(super) fn with_deadline(response: Response, deadline: Deadline, pipeline: &str) -> Response {
    // The conversion to `http::Response` drops the URL. Only a builder can create the private
    // extension from which the reverse conversion reads it.
    let mut builder = ::http::Response::builder().url(response.url().clone());
    let url_extension = builder.extensions_mut().map(std::mem::take);

    let mut response = ::http::Response::from(response).map(|inner| {
        Body::wrap(DeadlineBody {
            inner,
            timer: sleep_until(deadline.instant()),
            pipeline: pipeline.into(),
        })
    });
    response
        .extensions_mut()
        .extend(url_extension.unwrap_or_default());
    response.into()
}

#[pin_project]
struct DeadlineBody {
    #[pin]
    inner: Body,
    #[pin]
    timer: Sleep,
    pipeline: Box<str>,
}

impl http_body::Body for DeadlineBody {
    type Data = Bytes;
    type Error = Box<dyn Error + Send + Sync>;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let this = self.project();
        // The timer comes first, because a slow reader of a fast server never has to wait for data.
        if this.inner.is_end_stream() || this.timer.poll(cx).is_pending() {
            return this.inner.poll_frame(cx).map_err(Into::into);
        }

        let message = format!(
            "call through pipeline {:?} timed out while reading the response body",
            this.pipeline
        );
        // `reqwest::Error::is_timeout` recognizes this error kind.
        let error = io::Error::new(io::ErrorKind::TimedOut, message);
        Poll::Ready(Some(Err(error.into())))
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}
