//! [`RequestPolicy`]: clones requests for retries and provides their call options.
//!
//! # Design
//!
//! Requests must be `Clone` unless the layer is configured with `once` or `clone_request`. If
//! sending once were the default, a retry policy in the pipeline would silently do nothing. The
//! layers of single policies that never retry start out as `once`.

use crate::pipeline::CallOptions;

/// A strategy for cloning requests and deriving their [`CallOptions`]. Selected with the methods of
/// [`PipelineLayer`](super::PipelineLayer).
#[diagnostic::on_unimplemented(
    message = "the layer cannot clone requests of type `{Req}` for retries",
    note = "call `.once()` on the layer to send each request only once, or \
            `.clone_request(..)` to specify how requests are cloned"
)]
pub trait RequestPolicy<Req> {
    /// Returns a copy of `request` for a retry, or `None` if it must not be sent twice. A request
    /// that never reached the inner service can still be retried.
    ///
    /// Called before each attempt that another attempt may follow, and never before the last one.
    fn clone_request(&self, request: &Req) -> Option<Req>;

    /// Returns the call options for `request`. Default: [`CallOptions::new`].
    fn options(&self, request: &Req) -> CallOptions {
        let _ = request;
        CallOptions::new()
    }
}

/// The default [`RequestPolicy`], which copies requests with [`Clone`]. The last attempt needs no
/// copy.
#[derive(Debug, Clone, Copy, Default)]
pub struct Cloned;

impl<Req: Clone> RequestPolicy<Req> for Cloned {
    fn clone_request(&self, request: &Req) -> Option<Req> {
        Some(request.clone())
    }
}

/// A [`RequestPolicy`] that sends each request at most once. Created by
/// [`PipelineLayer::once`](super::PipelineLayer::once).
#[derive(Debug, Clone, Copy, Default)]
pub struct Once;

impl<Req> RequestPolicy<Req> for Once {
    fn clone_request(&self, _: &Req) -> Option<Req> {
        None
    }
}

/// A [`RequestPolicy`] that clones requests with a closure. Created by
/// [`PipelineLayer::clone_request`](super::PipelineLayer::clone_request).
#[derive(Debug, Clone, Copy)]
pub struct CloneWith<F>(pub(super) F);

impl<Req, F: Fn(&Req) -> Option<Req>> RequestPolicy<Req> for CloneWith<F> {
    fn clone_request(&self, request: &Req) -> Option<Req> {
        (self.0)(request)
    }
}

/// A [`RequestPolicy`] that derives call options from each request with a closure. Created by
/// [`PipelineLayer::options`](super::PipelineLayer::options).
#[derive(Debug, Clone, Copy)]
pub struct OptionsFor<Q, F> {
    pub(super) inner: Q,
    pub(super) options: F,
}

impl<Req, Q: RequestPolicy<Req>, F: Fn(&Req) -> CallOptions> RequestPolicy<Req>
    for OptionsFor<Q, F>
{
    fn clone_request(&self, request: &Req) -> Option<Req> {
        self.inner.clone_request(request)
    }

    fn options(&self, request: &Req) -> CallOptions {
        (self.options)(request)
    }
}
