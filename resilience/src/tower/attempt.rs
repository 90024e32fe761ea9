//! [`AttemptFuture`], one attempt to call the inner service, and [`AttemptFactory`], which creates
//! attempts.
//!
//! # Design
//!
//! The pipeline service's `poll_ready` reserves nothing; the inner service is cloned, polled for
//! readiness and called within each attempt. A reservation made earlier would leak if the caller
//! never called, and the wait for it would not be covered by any timeout. An attempt that never
//! reached the inner service counts as refused and returns its request.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use pin_project::pin_project;
use tower_service::Service;

use super::request_cloning::RequestPolicy;
use crate::pipeline::MakeAttempt;

/// The future of one attempt. It waits until its clone of the inner service is ready, then calls
/// it.
///
/// # Cancel safety
///
/// Dropping the future drops the service clone, which releases any capacity that it reserved, or
/// the response future if the service was already called.
#[pin_project(project = AttemptFutureProjection)]
#[must_use = "futures do nothing unless polled"]
pub(super) enum AttemptFuture<S: Service<Req>, Req> {
    /// The inner service is not ready yet.
    NotReady {
        /// A clone of the inner service that only this attempt uses.
        service: S,
        /// The request to send. `None` once it has been sent, or taken back unsent for a retry.
        request: Option<Req>,
    },
    /// The request was passed to the inner service, and its response is pending.
    Running(#[pin] S::Future),
}

impl<S: Service<Req>, Req> Future for AttemptFuture<S, Req> {
    type Output = Result<S::Response, S::Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        loop {
            match self.as_mut().project() {
                AttemptFutureProjection::NotReady { service, request } => {
                    ready!(service.poll_ready(cx))?;

                    let request = request.take().expect("the request is sent only once");
                    let running = service.call(request);
                    self.set(Self::Running(running));
                }
                AttemptFutureProjection::Running(running) => return running.poll(cx),
            }
        }
    }
}

/// A factory for the attempts of one tower request. It holds the service clone and the request for
/// the next attempt, if there can be one.
pub(super) struct AttemptFactory<S, Req, Q> {
    next: Option<(S, Req)>,
    request_policy: Q,
}

impl<S, Req, Q> AttemptFactory<S, Req, Q> {
    pub(super) const fn new(service: S, request: Req, request_policy: Q) -> Self {
        Self {
            next: Some((service, request)),
            request_policy,
        }
    }
}

impl<S, Req, Q> MakeAttempt<S::Response, S::Error> for AttemptFactory<S, Req, Q>
where
    S: Service<Req> + Clone,
    Q: RequestPolicy<Req>,
{
    type Future = AttemptFuture<S, Req>;

    fn make_attempt(&mut self, _: u32, may_retry: impl FnOnce() -> bool) -> AttemptFuture<S, Req> {
        let (service, request) = self
            .next
            .take()
            .expect("a request is stored whenever `can_retry` is true");
        if may_retry()
            && let Some(cloned) = self.request_policy.clone_request(&request)
        {
            self.next = Some((service.clone(), cloned));
        }

        AttemptFuture::NotReady {
            service,
            request: Some(request),
        }
    }

    /// Saves an unsent request for the next attempt. That attempt gets a fresh clone of the
    /// service, so capacity reserved by this clone is released before the backoff. Returns `true`
    /// if the request was already sent.
    fn reclaim(&mut self, attempt: Pin<&mut AttemptFuture<S, Req>>) -> bool {
        let AttemptFutureProjection::NotReady { service, request } = attempt.project() else {
            return true;
        };
        let Some(request) = request.take() else {
            return true;
        };

        self.next.get_or_insert_with(|| (service.clone(), request));
        false
    }

    fn can_retry(&self) -> bool {
        self.next.is_some()
    }
}

impl<S: Service<Req>, Req> fmt::Debug for AttemptFuture<S, Req> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotReady { .. } => "NotReady",
            Self::Running(_) => "Running",
        })
    }
}

impl<S, Req, Q> fmt::Debug for AttemptFactory<S, Req, Q> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AttemptFactory")
            .field("can_retry", &self.next.is_some())
            .finish_non_exhaustive()
    }
}
