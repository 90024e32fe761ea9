//! [`Pipeline`]: policies around any call.

use std::fmt;
use std::future::Future;
use std::sync::Arc;

use super::builder::PipelineBuilder;
use super::call::Call;
use super::classify::Unclassified;
use super::events::{EventBus, EventKind, Events};
use super::lint::Lint;
use super::options::CallOptions;
use super::policy::Policy;
use super::reloadable::{PolicyGuard, Reloadable};
use crate::clock::CachedNow;
use crate::retry::Retrier;

/// Policies around a call, the outermost first: one value for any number of callers and for calls
/// of any type. Its clones share all state.
///
/// See the [module](super) for the order of policies and what is checked.
#[derive(Clone)]
#[doc(alias = "ResiliencePipeline")]
#[doc(alias = "PolicyWrap")]
#[doc(alias = "Decorators")]
pub struct Pipeline {
    pub(super) source: PolicySource,
}

/// Where a call finds its policies.
#[derive(Clone)]
pub(super) enum PolicySource {
    /// They stay what they are.
    Fixed(Arc<Shared>),
    /// A registry may exchange them.
    Reloadable(Arc<Reloadable>),
}

#[derive(Debug)]
pub(super) struct Shared {
    /// It knows the name of the pipeline.
    pub(super) event_bus: Arc<EventBus>,
    pub(super) policies: Box<[Policy]>,
    pub(super) idempotent: bool,
    pub(super) lints: Box<[Lint]>,
    /// Whether a policy asks how long a call has waited on its way in.
    pub(super) needs_queue_delay: bool,
    /// The retry, where there is one: its budget is a share of the calls that begin.
    pub(super) retrier: Option<Arc<Retrier>>,
}

impl Shared {
    /// Withdraws another attempt beside those of a call from the budget, if that has room for it:
    /// from the retry's where there is one.
    pub(super) fn try_withdraw_hedge(&self) -> bool {
        let mut now = CachedNow::default();
        let retry = self.retrier.as_ref();
        let retry = retry.map(|retrier| retrier.try_withdraw(&mut now));
        let from_hedge_budget = || match self.policies.last() {
            Some(Policy::Hedge(hedger)) => hedger.try_withdraw(&mut CachedNow::default()),
            _ => false,
        };
        retry.unwrap_or_else(from_hedge_budget)
    }
}

impl From<Shared> for Pipeline {
    fn from(shared: Shared) -> Self {
        let source = PolicySource::Fixed(Arc::new(shared));
        Self { source }
    }
}

impl Pipeline {
    /// Begins a pipeline, which names itself in errors and events.
    pub fn builder(name: &str) -> PipelineBuilder {
        PipelineBuilder::new(name)
    }

    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        self.event_bus().pipeline_name()
    }

    /// What is doubtful about its policies; nothing where all is well. Worth a look when the
    /// program starts, or in a test.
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
    ///     "retry: 3 attempts of attempt_timeout 500ms and 100ms of pauses are over timeout 1s",
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn lints(&self) -> Vec<Lint> {
        PolicyGuard::default().load(self).lints.to_vec()
    }

    /// Hears from now on what its policies do; see [`events`](super::events).
    ///
    /// # Examples
    ///
    /// ```
    /// use greenroom_resilience::Pipeline;
    /// use greenroom_resilience::breaker::CircuitBreakerConfig;
    ///
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let shop = Pipeline::builder("shop").circuit_breaker(CircuitBreakerConfig::consecutive_failures(1)).build()?;
    /// let mut events = shop.subscribe();
    /// let failed = shop.call(|| async { Err::<(), _>("down") }).await;
    /// assert!(failed.is_err());
    /// let event = events.recv().await.expect("the pipeline is alive");
    /// assert_eq!((&*event.pipeline, event.policy), ("shop", "circuit_breaker"));
    /// # Ok(()) }
    /// ```
    pub fn subscribe(&self) -> Events {
        self.event_bus().subscribe()
    }

    /// Makes a call through the policies. `make` makes the future of one attempt.
    ///
    /// An `Err` is a failure of unknown effect; where answers need a closer look, see
    /// [`with`](Self::with).
    ///
    /// # Errors
    ///
    /// [`CallError`](super::CallError): the call's own error, or the rejection of a policy.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future drops the attempt, gives every permit back and leaves nothing behind.
    pub fn call<F, Fut, T, E>(&self, make_attempt: F) -> Call<&Self, Unclassified, F, Fut>
    where
        F: FnMut() -> Fut,
        Fut: Future<Output = Result<T, E>>,
    {
        Call::new(self, CallOptions::new(), Unclassified, make_attempt)
    }

    /// Tells that the fallback of a call is asked.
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

    /// Whether there are other clones of it.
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
