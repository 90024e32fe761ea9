//! [`Tracer`]: the tracing settings of a system.
//!
//! # Design
//!
//! `tracing` has no span IDs that are valid in another process or after a restart. A [`Propagator`]
//! supplies them, so that the choice of tracer stays with the application.

use std::fmt;

use tracing::Span;

use super::parent::TraceParent;
use crate::failure::{catch_panic, suppress_panic};

/// Converts between the spans of `tracing` and the IDs of a distributed tracer.
///
/// Implement it for a tracer other than that of the `opentelemetry` feature, and pass it to
/// [`SystemBuilder::trace_propagator`](crate::SystemBuilder::trace_propagator). A panic in a method
/// only loses that connection between spans.
pub trait Propagator: Send + Sync + 'static {
    /// Returns the IDs of `span`, or `None` if the tracer does not know it.
    fn context_of(&self, span: &Span) -> Option<TraceParent>;

    /// Makes `span`, which has not been entered, a child of `parent`.
    fn set_parent(&self, span: &Span, parent: TraceParent);

    /// Records that `cause`, which belongs to another trace, has led to `span`.
    fn add_link(&self, span: &Span, cause: TraceParent);
}

/// The tracing settings of a system, from [`System::tracer`](crate::System::tracer).
///
/// Use it to continue a trace through something that the runtime does not know, such as a queue in
/// a database. Without a [`Propagator`], it knows no context and connects nothing.
///
/// ```
/// # let system = greenroom::System::builder("shop").trace_messages().build();
/// let stored = system.tracer().current();
/// // Later, on any node:
/// let span = tracing::info_span!(parent: None, "job");
/// system.tracer().set_parent(&span, stored);
/// ```
#[derive(Default)]
pub struct Tracer {
    pub(crate) is_enabled: bool,
    pub(crate) propagator: Option<Box<dyn Propagator>>,
}

/// The span in which a message was sent.
#[derive(Clone)]
pub(crate) enum Cause {
    Local(Span),
    /// A span of another process, or one that should not be kept open.
    Detached(TraceParent),
}

impl Tracer {
    pub(crate) fn enable(&mut self) {
        self.is_enabled = true;
        #[cfg(feature = "opentelemetry")]
        self.propagator
            .get_or_insert_with(|| Box::new(super::opentelemetry::OpenTelemetry));
    }

    /// Returns whether the system [traces messages](crate::SystemBuilder::trace_messages).
    #[must_use]
    #[inline]
    pub const fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Returns the context of the current span, if it has one.
    #[must_use]
    #[inline]
    pub fn current(&self) -> Option<TraceParent> {
        self.propagator.as_ref()?;
        self.context_of(&Span::current())
    }

    /// Returns the context of `span`, if it has one.
    #[must_use]
    pub fn context_of(&self, span: &Span) -> Option<TraceParent> {
        let propagator = self.propagator.as_ref()?;
        catch_panic(|| propagator.context_of(span)).ok().flatten()
    }

    /// Makes `span`, which must not have been entered, a child of `parent`.
    pub fn set_parent(&self, span: &Span, parent: Option<TraceParent>) {
        if let Some(propagator) = &self.propagator
            && let Some(parent) = parent
        {
            suppress_panic(|| propagator.set_parent(span, parent));
        }
    }

    /// Links `span` to `cause`, without making it part of that trace.
    pub fn add_link(&self, span: &Span, cause: Option<TraceParent>) {
        if let Some(propagator) = &self.propagator
            && let Some(cause) = cause
        {
            suppress_panic(|| propagator.add_link(span, cause));
        }
    }

    /// Returns the current span as the cause of something that happens much later. A span that is
    /// kept open would be exported only then.
    pub(crate) fn lasting_cause(&self) -> Option<Cause> {
        let span = Span::current();
        if span.is_none() {
            return None;
        }

        Some(match self.context_of(&span) {
            Some(context) => Cause::Detached(context),
            None => Cause::Local(span),
        })
    }
}

impl fmt::Debug for Tracer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tracer")
            .field("is_enabled", &self.is_enabled)
            .field("has_propagator", &self.propagator.is_some())
            .finish()
    }
}
