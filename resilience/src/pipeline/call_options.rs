//! [`CallOptions`]: per-call settings that do not depend on the call's types.

use std::time::Duration;

use super::builder::Idempotency;
use super::pipeline::Shared;
use crate::shed::Criticality;

/// The per-call settings of a [`Pipeline`](super::Pipeline): idempotency, timeout, cost, priority
/// and criticality.
///
/// Set them individually with the [`CallBuilder`](super::CallBuilder) methods of the same names, or
/// create them once and pass them to [`CallBuilder::options`](super::CallBuilder::options). Except
/// for the timeout, an option has no effect if no policy in the pipeline uses it.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_resilience::Pipeline;
/// use greenroom_resilience::pipeline::CallOptions;
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// const READ: CallOptions = CallOptions::new().idempotent();
/// const EXPORT: CallOptions = READ.cost(20).timeout(Duration::from_secs(60));
///
/// let shop = Pipeline::builder("shop").timeout(Duration::from_secs(2)).build()?;
/// let export = shop.call_builder().options(EXPORT).call(|| async { Ok::<_, ()>(7) });
/// assert_eq!(export.await, Ok(7));
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use = "options do nothing until a call is made with them"]
#[doc(alias = "ResilienceContext")]
pub struct CallOptions {
    /// Whether the call is safe to execute more than once. `None` uses the pipeline's setting.
    pub(super) idempotent: Option<bool>,
    pub(super) timeout: Option<Duration>,
    pub(super) cost: u32,
    pub(super) priority: u8,
    pub(super) criticality: Criticality,
    pub(super) retry_after_replaces_backoff: bool,
    pub(super) closure: Closure,
}

/// What the program has said about the closure of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Closure {
    /// It may do anything.
    Opaque,
    OnlyInnerCall,
}

impl CallOptions {
    /// Creates the default options: the pipeline's idempotency and timeouts, a cost of 1, the
    /// lowest priority and [`Criticality::Critical`].
    pub const fn new() -> Self {
        Self {
            idempotent: None,
            timeout: None,
            cost: 1,
            priority: 0,
            criticality: Criticality::Critical,
            retry_after_replaces_backoff: false,
            closure: Closure::Opaque,
        }
    }

    /// Marks the call as safe to execute more than once, overriding the pipeline's setting. The
    /// call is then also retried when its outcome is unknown.
    pub const fn idempotent(mut self) -> Self {
        self.idempotent = Some(true);
        self
    }

    /// Marks the call as unsafe to execute more than once, overriding the pipeline's setting. The
    /// call then gets a retry or a fallback only if it was refused, also from an outer pipeline.
    pub const fn non_idempotent(mut self) -> Self {
        self.idempotent = Some(false);
        self
    }

    /// Sets the timeout of the whole call, including all attempts, backoff delays and a streamed
    /// response. It overrides the pipeline's timeout, and also applies if the pipeline has none.
    ///
    /// `timeout` may be longer than the pipeline's timeout. The attempt timeout is unchanged. With
    /// a zero timeout, only a call that is ready immediately succeeds.
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Sets the number of [rate limit](crate::rate_limit) permits that the call costs. Each retry
    /// pays again if the rate limit was added after the retry; hedged attempts never do.
    /// Default: 1.
    ///
    /// A cost above the limiter's capacity is always rejected. A cost of 0 bypasses the limiter.
    pub const fn cost(mut self, permits: u32) -> Self {
        self.cost = permits;
        self
    }

    /// Sets the call's priority in the [bulkhead](crate::bulkhead) queue. Default: 0, the lowest.
    ///
    /// Values above [`HIGHEST_PRIORITY`](crate::bulkhead::HIGHEST_PRIORITY) are clamped to it.
    pub const fn priority(mut self, priority: u8) -> Self {
        self.priority = priority;
        self
    }

    /// Sets the call's criticality, which [load shedding](crate::shed) and the
    /// [throttle](crate::throttle) use. Default: [`Criticality::Critical`].
    pub const fn criticality(mut self, criticality: Criticality) -> Self {
        self.criticality = criticality;
        self
    }

    /// Declares that each attempt does nothing but make one call through another pipeline, and
    /// returns its result. The attempt then takes over that call's outcome and classification.
    ///
    /// Without this, its outcome is unknown after any error of the inner call, because it may have
    /// done other work.
    pub const fn only_delegates(mut self) -> Self {
        self.closure = Closure::OnlyInnerCall;
        self
    }

    /// Makes a delay requested by the server replace the backoff delay, as gRPC requires.
    #[cfg(feature = "tonic")]
    pub(crate) const fn retry_after_replaces_backoff(mut self) -> Self {
        self.retry_after_replaces_backoff = true;
        self
    }

    /// Returns the call's idempotency, falling back to the pipeline's setting.
    pub(super) fn is_idempotent(&self, shared: &Shared) -> bool {
        self.idempotency(shared) == Idempotency::Idempotent
    }

    pub(super) const fn idempotency(&self, shared: &Shared) -> Idempotency {
        match self.idempotent {
            Some(true) => Idempotency::Idempotent,
            Some(false) => Idempotency::NonIdempotent,
            None => shared.idempotency,
        }
    }
}

impl CallOptions {
    /// Sets the idempotency to `idempotent`, unless the caller has set it.
    #[cfg(any(feature = "reqwest", feature = "sqlx", feature = "tokio-postgres"))]
    pub(crate) fn or_idempotent(mut self, idempotent: bool) -> Self {
        self.idempotent.get_or_insert(idempotent);
        self
    }

    /// Shortens the timeout of a call through `pipeline` to the time left until
    /// `Deadline::current`, unless an enclosing pipeline enforces that deadline. Without this,
    /// `pipeline` would not cancel a running attempt when the deadline expires.
    #[cfg(any(feature = "reqwest", feature = "tonic"))]
    pub(crate) fn enforce_deadline(self, pipeline: &super::Pipeline) -> Self {
        use super::policy_state::Policy;
        use super::reloadable::PolicyGuard;
        use crate::deadline::Deadline;

        // A streamed response can outlive an enclosing call, and with it that call's timeout.
        let later = Deadline::explicit().filter(|explicit| Deadline::current() < Some(*explicit));
        let Some(deadline) = Deadline::current_unenforced().or(later) else {
            return self;
        };

        let mut guard = PolicyGuard::default();
        let policies = &guard.load(pipeline).policies;
        let configured = policies.iter().find_map(|policy| match policy {
            Policy::Timeout(timeout) => Some(*timeout),
            _ => None,
        });

        let timeout = self.timeout.or(configured).unwrap_or(Duration::MAX);
        self.timeout(timeout.min(deadline.remaining()))
    }
}

impl Default for CallOptions {
    fn default() -> Self {
        Self::new()
    }
}
