//! [`PipelineBuilder`]: which policies, from the outermost to the innermost.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use super::events::EventBus;
use super::pipeline::{Pipeline, Shared};
use super::policy::Policy;
use super::validate::PipelineError;
use crate::adaptive::AdaptiveLimiterConfig;
use crate::breaker::CircuitBreakerConfig;
use crate::bulkhead::BulkheadConfig;
#[cfg(feature = "chaos")]
use crate::chaos::ChaosConfig;
use crate::hedge::HedgeConfig;
use crate::rate_limit::RateLimiterConfig;
use crate::retry::RetryConfig;
use crate::shed::LoadShedderConfig;
use crate::throttle::ThrottleConfig;

/// A policy as it was asked for.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum PolicySpec {
    Timeout(Duration),
    AttemptTimeout(Duration),
    Retry(RetryConfig),
    Breaker(CircuitBreakerConfig),
    RateLimit(RateLimiterConfig),
    Bulkhead(BulkheadConfig),
    LoadShed(LoadShedderConfig),
    Throttle(ThrottleConfig),
    Adaptive(AdaptiveLimiterConfig),
    Hedge(HedgeConfig),
    #[cfg(feature = "chaos")]
    Chaos(ChaosConfig),
}

impl PolicySpec {
    /// Whether it has its place inside of the time-out of an attempt.
    pub(super) const fn is_innermost(&self) -> bool {
        match self {
            Self::Hedge(_) => true,
            #[cfg(feature = "chaos")]
            Self::Chaos(_) => true,
            _ => false,
        }
    }

    pub(super) const fn name(&self) -> &'static str {
        match self {
            Self::Timeout(_) => "timeout",
            Self::AttemptTimeout(_) => "attempt_timeout",
            Self::Retry(_) => "retry",
            Self::Breaker(_) => "circuit_breaker",
            Self::RateLimit(_) => "rate_limit",
            Self::Bulkhead(_) => "bulkhead",
            Self::Hedge(_) => "hedge",
            #[cfg(feature = "chaos")]
            Self::Chaos(_) => "chaos",
            Self::LoadShed(_) => "load_shed",
            Self::Throttle(_) => "throttle",
            Self::Adaptive(_) => "adaptive_concurrency",
        }
    }

    /// Whether it asks how long a call has waited on its way in.
    pub(super) const fn needs_queue_delay(&self) -> bool {
        matches!(self, Self::LoadShed(LoadShedderConfig::QueueDelay(_)))
    }

    /// Whether calls wait in it, the oldest first.
    pub(super) const fn has_fifo_queue(&self) -> bool {
        match self {
            Self::Bulkhead(bulkhead) => bulkhead.has_fifo_queue(),
            Self::RateLimit(limit) => !limit.wait_limit().is_zero(),
            _ => false,
        }
    }

    /// Whether it makes sense by itself.
    fn validate(&self) -> Result<(), PipelineError> {
        match self {
            Self::Timeout(_) | Self::AttemptTimeout(_) => {}
            Self::Retry(retry) => retry.validate()?,
            Self::Breaker(breaker) => breaker.validate()?,
            Self::RateLimit(limit) => limit.validate()?,
            Self::Bulkhead(bulkhead) => bulkhead.validate()?,
            Self::LoadShed(shed) => shed.validate()?,
            Self::Throttle(throttle) => throttle.validate()?,
            Self::Adaptive(limit) => limit.validate()?,
            Self::Hedge(hedge) => hedge.validate()?,
            #[cfg(feature = "chaos")]
            Self::Chaos(chaos) => chaos.validate()?,
        }
        Ok(())
    }
}

/// Collects policies, the outermost first; made by [`Pipeline::builder`].
#[derive(Debug, Clone, PartialEq)]
#[must_use = "a builder does nothing until `build`"]
#[doc(alias = "ResiliencePipelineBuilder")]
pub struct PipelineBuilder {
    name: Arc<str>,
    seed: Option<u64>,
    pub(super) specs: Vec<PolicySpec>,
    idempotency: Idempotency,
}

/// What a retry may repeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Idempotency {
    /// Nobody has said.
    Unspecified,
    NonIdempotent,
    Idempotent,
}

impl PipelineBuilder {
    pub(super) fn new(name: &str) -> Self {
        Self {
            name: name.into(),
            seed: None,
            specs: Vec::new(),
            idempotency: Idempotency::Unspecified,
        }
    }

    /// Ends the whole call, with all its attempts and pauses, after this time: it is dropped, and
    /// the caller is told [`RejectReason::Timeout`](super::RejectReason::Timeout).
    #[doc(alias = "TimeLimiter")]
    #[doc(alias = "AddTimeout")]
    pub fn timeout(self, timeout: Duration) -> Self {
        self.with_policy(PolicySpec::Timeout(timeout))
    }

    /// Ends one attempt after this time: it is dropped, and counts as a failure of unknown effect.
    pub fn attempt_timeout(self, timeout: Duration) -> Self {
        self.with_policy(PolicySpec::AttemptTimeout(timeout))
    }

    /// Repeats what may be repeated; see [`retry`](crate::retry).
    pub fn retry(self, config: RetryConfig) -> Self {
        self.with_policy(PolicySpec::Retry(config))
    }

    /// Says that a call may have its effect twice without harm: it is repeated also where nobody
    /// knows whether it had one, as after the time-out of an attempt.
    pub fn idempotent(mut self) -> Self {
        self.idempotency = Idempotency::Idempotent;
        self
    }

    /// Says that only what was certainly refused is to be repeated. It is so unless set; a pipeline
    /// whose attempts can time out asks that somebody says one or the other.
    pub fn non_idempotent(mut self) -> Self {
        self.idempotency = Idempotency::NonIdempotent;
        self
    }

    /// Stops calling a service that fails; see [`breaker`](crate::breaker).
    pub fn circuit_breaker(self, config: CircuitBreakerConfig) -> Self {
        self.with_policy(PolicySpec::Breaker(config))
    }

    /// Lets so many calls through in a time; each costs one permit. See
    /// [`rate_limit`](crate::rate_limit).
    pub fn rate_limit(self, config: RateLimiterConfig) -> Self {
        self.with_policy(PolicySpec::RateLimit(config))
    }

    /// Limits how many calls run at once; see [`bulkhead`](crate::bulkhead).
    pub fn bulkhead(self, config: BulkheadConfig) -> Self {
        self.with_policy(PolicySpec::Bulkhead(config))
    }

    /// Sheds calls, the least critical first, when there are more than can be served; see
    /// [`shed`](crate::shed).
    pub fn load_shed(self, config: LoadShedderConfig) -> Self {
        self.with_policy(PolicySpec::LoadShed(config))
    }

    /// Does not make calls that the service would refuse anyhow; see
    /// [`throttle`](crate::throttle).
    pub fn throttle(self, config: ThrottleConfig) -> Self {
        self.with_policy(PolicySpec::Throttle(config))
    }

    /// Limits how many calls run at once, by how long they take; see
    /// [`adaptive`](crate::adaptive).
    pub fn adaptive_concurrency(self, config: AdaptiveLimiterConfig) -> Self {
        self.with_policy(PolicySpec::Adaptive(config))
    }

    /// Begins another attempt beside one that does not answer; see [`hedge`](crate::hedge). It is
    /// the innermost policy: the others take all these attempts for one.
    pub fn hedge(self, config: HedgeConfig) -> Self {
        self.with_policy(PolicySpec::Hedge(config))
    }

    /// Makes calls fail, or be late, on purpose; see [`chaos`](crate::chaos). It is the innermost
    /// policy but for a hedge.
    #[cfg(feature = "chaos")]
    pub fn chaos(self, config: ChaosConfig) -> Self {
        self.with_policy(PolicySpec::Chaos(config))
    }

    /// Sets the seed of all that is drawn at random: jitter, ramps, faults. The same seed draws the
    /// same, for a test. Unless set, each pipeline draws its own, so that the callers of a service
    /// that failed don't come back all at once.
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = Some(seed);
        self
    }

    /// The seed, or one that nobody has foreseen.
    pub(super) fn seed_or_random(&self) -> u64 {
        self.seed
            .unwrap_or_else(|| RandomState::new().hash_one(&self.name))
    }

    /// The seed of another pipeline with the same settings.
    pub(super) fn with_seed_offset(mut self, offset: u64) -> Self {
        self.seed = self.seed.map(|seed| seed.wrapping_add(offset));
        self
    }

    /// Makes the pipeline.
    ///
    /// # Errors
    ///
    /// A [`PipelineError`] where the policies can't work together, or one can't alone.
    pub fn build(self) -> Result<Pipeline, PipelineError> {
        self.build_with_event_bus(&Arc::new(EventBus::new(&self.name)))
    }

    /// Makes the pipeline, which tells what it does there.
    pub(super) fn build_with_event_bus(
        &self,
        event_bus: &Arc<EventBus>,
    ) -> Result<Pipeline, PipelineError> {
        let seed = self.seed_or_random();
        let shared = self.build_shared(event_bus, |spec| Policy::new(spec, seed, event_bus))?;
        Ok(Pipeline::from(shared))
    }

    /// The policies at work, each made by `policy`, which is asked for none unless all can work.
    pub(super) fn build_shared(
        &self,
        event_bus: &Arc<EventBus>,
        make_policy: impl FnMut(&PolicySpec) -> Result<Policy, PipelineError>,
    ) -> Result<Shared, PipelineError> {
        self.validate()?;
        let policies: Box<[Policy]> = self
            .specs
            .iter()
            .map(make_policy)
            .collect::<Result<_, _>>()?;
        Ok(Shared {
            event_bus: Arc::clone(event_bus),
            needs_queue_delay: self.specs.iter().any(PolicySpec::needs_queue_delay),
            retrier: policies.iter().find_map(Policy::as_retrier).cloned(),
            policies,
            idempotent: self.idempotency == Idempotency::Idempotent,
            lints: super::lint::lints(&self.specs).into(),
        })
    }

    /// Says whether these policies can work, each alone and together: what [`build`](Self::build)
    /// would say.
    ///
    /// # Errors
    ///
    /// The first of all that [`problems`](Self::problems) finds.
    pub fn validate(&self) -> Result<(), PipelineError> {
        self.validation_errors()
            .into_iter()
            .next()
            .map_or(Ok(()), Err)
    }

    /// All that is wrong with these policies, where [`check`](Self::check) names the first. Empty
    /// if they can work. Of each policy by itself the first that applies.
    #[must_use]
    pub fn validation_errors(&self) -> Vec<PipelineError> {
        let mut errors = super::validate::validate_composition(&self.specs, self.idempotency);
        errors.extend(self.specs.iter().filter_map(|spec| spec.validate().err()));
        errors
    }

    pub(crate) fn name(&self) -> &Arc<str> {
        &self.name
    }

    fn with_policy(mut self, spec: PolicySpec) -> Self {
        self.specs.push(spec);
        self
    }
}
