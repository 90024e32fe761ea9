//! [`Pipeline`]: a composition of resilience policies.

use std::fmt;
use std::future::Future;
use std::sync::Arc;

use super::builder::{Idempotency, PipelineBuilder};
use super::call_future::CallFuture;
use super::call_options::CallOptions;
use super::classifier::Unclassified;
use super::events::{EventBus, EventKind, PipelineEvents};
use super::lint::Lint;
use super::name::PipelineName;
use super::nesting::PipelineId;
use super::policy_state::Policy;
use super::reloadable::{PolicyGuard, Reloadable};
use crate::bulkhead::Bulkhead;
use crate::clock::CachedNow;
use crate::error_classifiers::ErrorClassifiers;
use crate::logging;
use crate::retry::Retrier;

/// An ordered list of resilience policies that wraps async calls.
///
/// One pipeline serves any number of concurrent callers and calls of any type. Clones share all
/// state. See the [module documentation](super) for policy order and validation.
#[derive(Clone)]
#[doc(alias = "ResiliencePipeline")]
#[doc(alias = "PolicyWrap")]
#[doc(alias = "Decorators")]
pub struct Pipeline {
    pub(super) source: PolicySource,
}

/// The storage of a pipeline's policies.
#[derive(Clone)]
pub(super) enum PolicySource {
    /// The policies of a pipeline that cannot be reconfigured.
    Fixed(Arc<Shared>),
    /// Policies that a registry can replace.
    Reloadable(Arc<Reloadable>),
}

#[derive(Debug)]
pub(super) struct Shared {
    /// A copy of the name in `event_bus`, for rejections.
    pub(super) name: PipelineName,
    pub(super) event_bus: Arc<EventBus>,
    pub(super) policies: Box<[Policy]>,
    pub(super) idempotency: Idempotency,
    /// Classifies the errors of calls that have no classifier of their own.
    pub(super) error_classifiers: ErrorClassifiers,
    pub(super) lints: Box<[Lint]>,
    /// Whether a policy needs to know how long a call waited during admission.
    pub(super) needs_queue_delay: bool,
    /// Whether the retry policy needs to know when a call started.
    pub(super) needs_start_time: bool,
    /// The retry policy, if any. Each call that starts is recorded in its budget.
    pub(super) retrier: Option<Arc<Retrier>>,
    /// The ID that all policy lists of a reloadable pipeline share.
    pub(super) reloadable_id: Option<PipelineId>,
}

impl Shared {
    #[inline]
    pub(super) fn id(&self) -> PipelineId {
        self.reloadable_id.unwrap_or_else(|| PipelineId::of(self))
    }

    pub(super) fn bulkhead(&self) -> Option<&Bulkhead> {
        self.policies.iter().find_map(|policy| match policy {
            Policy::Bulkhead(bulkhead) => Some(bulkhead),
            _ => None,
        })
    }

    /// Tries to withdraw one hedged attempt from the retry policy's budget, or from the hedge's own
    /// budget if there is no retry policy.
    pub(super) fn try_withdraw_hedge(&self) -> bool {
        let mut now = CachedNow::default();
        if let Some(retrier) = &self.retrier {
            return retrier.try_withdraw(&mut now);
        }

        // A hedge is always the innermost policy.
        match self.policies.last() {
            Some(Policy::Hedge(hedger)) => hedger.try_withdraw(&mut now),
            _ => false,
        }
    }
}

impl From<Shared> for Pipeline {
    fn from(shared: Shared) -> Self {
        let source = PolicySource::Fixed(Arc::new(shared));
        Self { source }
    }
}

impl Pipeline {
    /// Returns a builder for a pipeline. `name` identifies the pipeline in errors and events.
    pub fn builder(name: &str) -> PipelineBuilder {
        PipelineBuilder::new(name)
    }

    /// Returns the name of the pipeline.
    #[must_use]
    pub fn name(&self) -> &str {
        self.event_bus().pipeline_name()
    }

    /// Returns warnings about settings that are valid but probably unintended. They are logged
    /// when the pipeline is built or reconfigured. To treat them as errors, check that this list is
    /// empty at startup or in a test.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use greenroom_resilience::{Pipeline, RetryConfig};
    ///
    /// let shop = Pipeline::builder("shop")
    ///     .timeout(Duration::from_secs(1))
    ///     .retry(RetryConfig::constant(Duration::from_millis(50)))
    ///     .attempt_timeout(Duration::from_millis(500))
    ///     .idempotent()
    ///     .build()?;
    /// assert_eq!(
    ///     shop.lints()[0].to_string(),
    ///     "retry: 3 attempts of 500ms plus 100ms of backoff exceed the timeout of 1s",
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn lints(&self) -> Vec<Lint> {
        PolicyGuard::default().load(self).lints.to_vec()
    }

    /// Logs a warning for each lint. A subscriber is user code, so no lock may be held.
    pub(crate) fn log_lints(&self) {
        for lint in self.lints() {
            logging::warn!(pipeline = self.name(), "check the configuration: {lint}");
        }
    }

    /// Subscribes to future events of this pipeline; see [`events`](super::events).
    ///
    /// # Examples
    ///
    /// ```
    /// use greenroom_resilience::Pipeline;
    /// use greenroom_resilience::breaker::CircuitBreakerConfig;
    ///
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let breaker = CircuitBreakerConfig::consecutive_failures(1);
    /// let shop = Pipeline::builder("shop").circuit_breaker(breaker).build()?;
    /// let mut events = shop.subscribe();
    /// let failed = shop.call(|| async { Err::<(), _>("down") }).await;
    /// assert!(failed.is_err());
    /// let event = events.recv().await.expect("the pipeline is alive");
    /// assert_eq!((&*event.pipeline, event.policy), ("shop", "circuit_breaker"));
    /// # Ok(()) }
    /// ```
    pub fn subscribe(&self) -> PipelineEvents {
        self.event_bus().subscribe()
    }

    /// Executes a call through the policies. `make_attempt` is called once per attempt to create
    /// its future.
    ///
    /// Every `Err` counts as a failure with an unknown outcome, unless the pipeline's
    /// [`fails_when`](PipelineBuilder::fails_when) says otherwise. To classify the results of one
    /// call differently, use [`call_builder`](Self::call_builder).
    ///
    /// The pipeline finds its rule by the type of the error, which must be `'static`. An error that
    /// borrows needs a classifier of its own:
    /// `.call_builder().classify(Classification::from_result)`.
    ///
    /// A failed attempt's error is kept during the backoff, and dropped before the next attempt
    /// runs. If it holds a scarce resource, such as a pooled connection, release that before
    /// returning the error.
    ///
    /// # Errors
    ///
    /// Returns a [`CallError`](super::CallError) with the last attempt's error or a policy's
    /// rejection.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the running attempt and releases all permits.
    pub fn call<F, Fut, T, E>(&self, make_attempt: F) -> CallFuture<&Self, Unclassified, F, Fut, E>
    where
        F: FnMut() -> Fut,
        Fut: Future<Output = Result<T, E>>,
        E: 'static,
    {
        CallFuture::new(self, CallOptions::new(), Unclassified, make_attempt)
    }

    /// Emits [`EventKind::FallbackInvoked`].
    pub(crate) fn emit_fallback(&self) {
        self.event_bus()
            .emit("fallback", || EventKind::FallbackInvoked);
    }

    pub(super) fn event_bus(&self) -> &Arc<EventBus> {
        match &self.source {
            PolicySource::Fixed(shared) => &shared.event_bus,
            PolicySource::Reloadable(reloadable) => reloadable.event_bus(),
        }
    }

    /// Returns whether other clones of this pipeline exist.
    pub(super) fn is_shared(&self) -> bool {
        match &self.source {
            PolicySource::Fixed(shared) => Arc::strong_count(shared) > 1,
            PolicySource::Reloadable(reloadable) => Arc::strong_count(reloadable) > 1,
        }
    }
}

impl fmt::Debug for Pipeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pipeline")
            .field("name", &self.name())
            .field("policies", &PolicyGuard::default().load(self).policies)
            .finish_non_exhaustive()
    }
}
