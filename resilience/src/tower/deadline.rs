//! [`DeadlineLayer`]: requests that are handled under a deadline.

use std::task::{Context, Poll};

use tower_layer::Layer;
use tower_service::Service;

use crate::deadline::{Deadline, Scoped};

/// Gives each request its [`Deadline`], which all that is done for it inherits; made by
/// [`Deadline::layer`].
#[derive(Debug, Clone, Copy)]
#[must_use = "a layer does nothing until it is applied to a service"]
pub struct DeadlineLayer<F> {
    deadline_fn: F,
}

impl Deadline {
    /// A [layer](crate::tower) that handles each request under the deadline that a closure says:
    /// what the caller sent with it, and no more than the server is willing to take.
    ///
    /// It ends nothing itself. A pipeline inside begins no call that nobody waits for any more,
    /// and asks of actors wait no longer.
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
    ///     let patience = request.headers().get("x-patience-ms");
    ///     let patience = patience.and_then(|ms| ms.to_str().ok()?.parse().ok());
    ///     Deadline::after(Duration::from_millis(patience.unwrap_or(5_000).min(5_000)))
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

/// A service whose requests are handled under a deadline each; made by [`DeadlineLayer`].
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
        deadline.scope(deadline.sync_scope(|| self.inner.call(request)))
    }
}
