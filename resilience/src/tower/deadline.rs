//! [`DeadlineLayer`]: sets a deadline for each request.

use std::task::{Context, Poll};

use tower_layer::Layer;
use tower_service::Service;

use crate::deadline::{Deadline, Scoped};

/// A layer that handles each request in the scope of a [`Deadline`], which nested calls inherit.
/// Created by [`Deadline::layer`].
#[derive(Debug, Clone, Copy)]
#[must_use = "a layer does nothing until it is applied to a service"]
pub struct DeadlineLayer<F> {
    deadline_fn: F,
}

#[cfg(feature = "tower")]
impl Deadline {
    /// Returns a [layer](crate::tower) that handles each request with the deadline that
    /// `deadline_fn` returns for it. Typically this is the deadline sent by the client, capped by
    /// the server. If an enclosing scope has an earlier deadline, that one applies.
    ///
    /// The layer only propagates the deadline and cancels nothing itself. Inner pipelines start no
    /// attempt after the deadline, and actor `ask` calls stop waiting when it expires.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use greenroom_resilience::Deadline;
    /// use http::Request;
    ///
    /// let layer = Deadline::layer(|request: &Request<()>| {
    ///     let header = request.headers().get("x-timeout-ms");
    ///     let timeout_ms = header.and_then(|ms| ms.to_str().ok()?.parse().ok());
    ///     Deadline::after(Duration::from_millis(timeout_ms.unwrap_or(5_000).min(5_000)))
    /// });
    /// # let _ = layer;
    /// ```
    pub fn layer<Req, F: Fn(&Req) -> Self>(deadline_fn: F) -> DeadlineLayer<F> {
        DeadlineLayer { deadline_fn }
    }
}

impl<S, F: Clone> Layer<S> for DeadlineLayer<F> {
    type Service = DeadlineService<S, F>;

    fn layer(&self, inner: S) -> Self::Service {
        DeadlineService {
            inner,
            deadline_fn: self.deadline_fn.clone(),
        }
    }
}

/// A service that handles each request in the scope of a deadline. Created by [`DeadlineLayer`].
#[derive(Debug, Clone)]
pub struct DeadlineService<S, F> {
    inner: S,
    deadline_fn: F,
}

impl<S: Service<Req>, Req, F: Fn(&Req) -> Deadline> Service<Req> for DeadlineService<S, F> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = Scoped<S::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Req) -> Self::Future {
        let deadline = (self.deadline_fn)(&request);

        // The inner service may read the deadline in `call`, before its future is polled.
        let future = deadline.sync_scope(|| self.inner.call(request));
        deadline.scope(future)
    }
}
