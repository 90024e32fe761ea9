//! [`PipelineBuilder`]: lists the policies of a pipeline from outermost to innermost.

use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use super::events::EventBus;
use super::name::PipelineName;
use super::pipeline::{Pipeline, Shared};
use super::policy_state::Policy;
use crate::adaptive::AdaptiveLimiterConfig;
use crate::breaker::CircuitBreakerConfig;
use crate::bulkhead::BulkheadConfig;
#[cfg(feature = "chaos")]
use crate::chaos::ChaosConfig;
use crate::classification::Classification;
use crate::config_error::ConfigError;
use crate::error_classifiers::{ErrorClassifiers, from_predicate};
use crate::hedge::HedgeConfig;
use crate::rate_limit::{LeasedRateLimiter, RateLimiterConfig};
use crate::retry::RetryConfig;
use crate::shed::LoadShedderConfig;
use crate::throttle::ThrottleConfig;

/// The configuration of one policy.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum PolicySpec {
    Timeout(Duration),
    AttemptTimeout(Duration),
    IdleTimeout(Duration),
    Retry(RetryConfig),
    Breaker(CircuitBreakerConfig),
    RateLimit(RateLimiterConfig),
    LeasedRateLimit(LeasedRateLimiter),
    Bulkhead(BulkheadConfig),
    LoadShed(LoadShedderConfig),
    Throttle(ThrottleConfig),
    Adaptive(AdaptiveLimiterConfig),
    Hedge(HedgeConfig),
    #[cfg(feature = "chaos")]
    Chaos(ChaosConfig),
}

impl PolicySpec {
    /// Returns whether the policy may be placed inside the attempt and idle timeouts.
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
            Self::IdleTimeout(_) => "idle_timeout",
            Self::Retry(_) => "retry",
            Self::Breaker(_) => "circuit_breaker",
            Self::RateLimit(_) | Self::LeasedRateLimit(_) => "rate_limit",
            Self::Bulkhead(_) => "bulkhead",
            Self::Hedge(_) => "hedge",
            #[cfg(feature = "chaos")]
            Self::Chaos(_) => "chaos",
            Self::LoadShed(_) => "load_shed",
            Self::Throttle(_) => "throttle",
            Self::Adaptive(_) => "adaptive_concurrency",
        }
    }

    /// Returns whether this is a load shedder that measures how long calls wait in outer policies.
    pub(super) const fn needs_queue_delay(&self) -> bool {
        matches!(self, Self::LoadShed(shed) if shed.uses_queue_delay())
    }

    /// Returns whether the policy makes calls wait in FIFO order.
    pub(super) const fn has_fifo_queue(&self) -> bool {
        match self {
            Self::Bulkhead(bulkhead) => bulkhead.has_fifo_queue(),
            Self::RateLimit(limit) => !limit.wait_limit().is_zero(),
            _ => false,
        }
    }

    /// Returns how long a call can wait for this policy's permit, if it has a finite `max_wait`.
    pub(super) fn max_wait(&self) -> Option<Duration> {
        match self {
            Self::Bulkhead(bulkhead) => bulkhead.finite_max_wait(),
            Self::RateLimit(limit) => Some(limit.wait_limit()),
            _ => None,
        }
    }

    /// Validates this policy's configuration in isolation.
    fn validate(&self) -> Result<(), ConfigError> {
        match self {
            Self::Timeout(_)
            | Self::AttemptTimeout(_)
            | Self::IdleTimeout(_)
            | Self::LeasedRateLimit(_) => {}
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

/// A builder that adds policies from outermost to innermost. Created by [`Pipeline::builder`].
#[derive(Debug, Clone, PartialEq)]
#[must_use = "a builder does nothing until `build` is called"]
#[doc(alias = "ResiliencePipelineBuilder")]
pub struct PipelineBuilder {
    name: Arc<str>,
    seed: Option<u64>,
    pub(super) specs: Vec<PolicySpec>,
    idempotency: Idempotency,
    error_classifiers: ErrorClassifiers,
}

/// The declared idempotency of a pipeline's calls, which determines what may be retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Idempotency {
    /// The pipeline does not declare whether its calls are safe to execute more than once. They are
    /// treated as non-idempotent, but a retry or a hedge fails validation.
    Unspecified,
    NonIdempotent,
    Idempotent,
}

#[cfg(feature = "tonic")]
impl Pipeline {
    /// Returns a pipeline of the same name that admits every call and shares no state.
    pub(crate) fn without_policies(&self) -> Self {
        let pipeline = Self::builder(self.name()).build();
        pipeline.expect("a pipeline without policies is valid")
    }
}

impl PipelineBuilder {
    pub(super) fn new(name: &str) -> Self {
        Self {
            name: name.into(),
            seed: None,
            specs: Vec::new(),
            idempotency: Idempotency::Unspecified,
            error_classifiers: ErrorClassifiers::default(),
        }
    }

    /// Adds a timeout for the whole call, including all attempts, backoff delays and a streamed
    /// response. When it expires, the running attempt is dropped and the call fails with
    /// [`RejectReason::Timeout`](super::RejectReason::Timeout).
    #[doc(alias = "TimeLimiter")]
    #[doc(alias = "AddTimeout")]
    pub fn timeout(self, timeout: Duration) -> Self {
        self.with_policy(PolicySpec::Timeout(timeout))
    }

    /// Adds a timeout for each attempt. When it expires, the attempt is dropped and counts as a
    /// failure. Its outcome is unknown, unless it was never sent or was rolled back.
    ///
    /// It also covers a streamed response, unless there is an [`idle_timeout`](Self::idle_timeout).
    pub fn attempt_timeout(self, timeout: Duration) -> Self {
        self.with_policy(PolicySpec::AttemptTimeout(timeout))
    }

    /// Adds a timeout for each wait for the next item of a streamed response, such as the next
    /// chunk of an HTTP body. When it expires, the stream ends with
    /// [`RejectReason::IdleTimeout`](super::RejectReason::IdleTimeout) and counts as a failure.
    /// The time that the reader spends between items does not count. Default: none.
    ///
    /// The [`attempt_timeout`](Self::attempt_timeout) then limits only the wait for the response,
    /// so a stream that is progressing can last until the [`timeout`](Self::timeout), if there is
    /// one. Without an attempt timeout, this timeout also limits the wait for any response.
    ///
    /// The guide is `docs/resilience/streams.md` in the repository.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use greenroom_resilience::Pipeline;
    ///
    /// // The response must start within 3 s, and never pause for more than 10 s.
    /// let model = Pipeline::builder("model")
    ///     .attempt_timeout(Duration::from_secs(3))
    ///     .idle_timeout(Duration::from_secs(10))
    ///     .build()?;
    /// # Ok::<(), greenroom_resilience::ConfigError>(())
    /// ```
    #[doc(alias = "read_timeout")]
    pub fn idle_timeout(self, timeout: Duration) -> Self {
        self.with_policy(PolicySpec::IdleTimeout(timeout))
    }

    /// Adds a retry policy; see [`retry`](mod@crate::retry). The pipeline must also be declared
    /// [`idempotent`](Self::idempotent) or [`non_idempotent`](Self::non_idempotent).
    pub fn retry(self, config: RetryConfig) -> Self {
        self.with_policy(PolicySpec::Retry(config))
    }

    /// Declares that calls are safe to execute more than once. They are then also retried when the
    /// outcome is unknown, for example after an attempt timeout.
    pub fn idempotent(mut self) -> Self {
        self.idempotency = Idempotency::Idempotent;
        self
    }

    /// Declares that calls are retried only if they were refused, and so are known to have had no
    /// effect.
    ///
    /// An error is a refusal only if a classifier says so, such as
    /// [`classify_errors`](Self::classify_errors) or that of an HTTP, gRPC or SQL integration.
    pub fn non_idempotent(mut self) -> Self {
        self.idempotency = Idempotency::NonIdempotent;
        self
    }

    /// Says which errors of type `E` are failures of the service. Default: all.
    ///
    /// Any other error, such as "not found", is the answer of a healthy service: it is returned
    /// without a retry or a fallback, and the policies count it as a success.
    ///
    /// Call this once for each error type that the calls return. It also finds an `E` inside an
    /// `anyhow::Error`, unless there is a rule for `anyhow::Error` itself. The first error of
    /// another type logs a warning, and all such errors are failures. A call's own
    /// [classifier](super::CallBuilder::classify) takes precedence, and the integrations for
    /// actors, reqwest, gRPC and SQL have their own.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::io;
    ///
    /// use greenroom_resilience::{CircuitBreakerConfig, Pipeline};
    ///
    /// let warehouse = Pipeline::builder("warehouse")
    ///     .circuit_breaker(CircuitBreakerConfig::failure_rate(0.5))
    ///     .fails_when(|error: &io::Error| error.kind() != io::ErrorKind::NotFound)
    ///     .build()?;
    /// # Ok::<(), greenroom_resilience::ConfigError>(())
    /// ```
    #[doc(alias = "ShouldHandle")]
    #[doc(alias = "recordException")]
    pub fn fails_when<E: fmt::Display + fmt::Debug + Send + Sync + 'static>(
        self,
        is_failure: impl Fn(&E) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.classify_errors(from_predicate(is_failure))
    }

    /// Like [`fails_when`](Self::fails_when), but `classify` also says whether a failure may have
    /// had an effect. One that is [`Refused`](Classification::Refused) is retried even if the call
    /// is not idempotent.
    pub fn classify_errors<E: fmt::Display + fmt::Debug + Send + Sync + 'static>(
        mut self,
        classify: impl Fn(&E) -> Classification + Send + Sync + 'static,
    ) -> Self {
        // Clones of this builder, and the pipelines built from them, must not change.
        self.error_classifiers = self.error_classifiers.detached();
        self.error_classifiers.insert(classify);
        self
    }

    /// Makes the pipeline share `classifiers`, including those that are inserted later.
    #[cfg(feature = "config")]
    pub(crate) fn with_error_classifiers(mut self, classifiers: ErrorClassifiers) -> Self {
        self.error_classifiers = classifiers;
        self
    }

    /// Adds a circuit breaker, which rejects calls while the service is failing; see
    /// [`breaker`](crate::breaker).
    pub fn circuit_breaker(self, config: CircuitBreakerConfig) -> Self {
        self.with_policy(PolicySpec::Breaker(config))
    }

    /// Adds a rate limiter. Each call costs one permit by default; see
    /// [`rate_limit`](crate::rate_limit).
    pub fn rate_limit(self, config: RateLimiterConfig) -> Self {
        self.with_policy(PolicySpec::RateLimit(config))
    }

    /// Adds a rate limiter whose permits come from outside the pipeline, such as a cluster-wide
    /// limit. It takes the place of [`rate_limit`](Self::rate_limit): a pipeline can have only one
    /// of the two. All pipelines that are built with `limiter` share its permits.
    pub fn leased_rate_limit(self, limiter: &LeasedRateLimiter) -> Self {
        self.with_policy(PolicySpec::LeasedRateLimit(limiter.clone()))
    }

    /// Adds a bulkhead, which limits concurrent calls; see [`bulkhead`](crate::bulkhead).
    pub fn bulkhead(self, config: BulkheadConfig) -> Self {
        self.with_policy(PolicySpec::Bulkhead(config))
    }

    /// Adds a load shedder, which rejects the least critical calls first under overload; see
    /// [`shed`](crate::shed).
    pub fn load_shed(self, config: LoadShedderConfig) -> Self {
        self.with_policy(PolicySpec::LoadShed(config))
    }

    /// Adds client-side adaptive throttling, which locally rejects calls that the service is likely
    /// to refuse; see [`throttle`](crate::throttle).
    pub fn throttle(self, config: ThrottleConfig) -> Self {
        self.with_policy(PolicySpec::Throttle(config))
    }

    /// Adds a concurrency limit that adapts to the observed latency; see
    /// [`adaptive`](crate::adaptive).
    pub fn adaptive_concurrency(self, config: AdaptiveLimiterConfig) -> Self {
        self.with_policy(PolicySpec::Adaptive(config))
    }

    /// Adds hedging, which starts another attempt concurrently with a slow one; see
    /// [`hedge`](crate::hedge).
    ///
    /// The hedge must be the innermost policy. The other policies see its attempts as a single
    /// attempt.
    pub fn hedge(self, config: HedgeConfig) -> Self {
        self.with_policy(PolicySpec::Hedge(config))
    }

    /// Adds fault injection, which fails or delays calls on purpose; see [`chaos`](crate::chaos).
    ///
    /// Only a hedge may be added after it.
    #[cfg(feature = "chaos")]
    pub fn chaos(self, config: ChaosConfig) -> Self {
        self.with_policy(PolicySpec::Chaos(config))
    }

    /// Sets the RNG seed for jitter, half-open ramps, load shedding, throttling and injected
    /// faults, to make tests reproducible.
    ///
    /// Default: a random seed per pipeline, so that the clients of a failed service do not all
    /// retry at the same time.
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = Some(seed);
        self
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "a pipeline has no system; tests set its seed"
    )]
    pub(super) fn seed_or_random(&self) -> u64 {
        self.seed
            .unwrap_or_else(|| RandomState::new().hash_one(&self.name))
    }

    /// Adds `offset` to the seed, if one is set, so that pipelines built from one builder differ.
    pub(super) fn with_seed_offset(mut self, offset: u64) -> Self {
        self.seed = self.seed.map(|seed| seed.wrapping_add(offset));
        self
    }

    /// Builds the pipeline.
    ///
    /// If the configuration is valid but cannot always do what it says, such as a retry budget that
    /// stops a single call before `max_attempts`, this logs a warning with `tracing` for each of
    /// the pipeline's [`lints`](Pipeline::lints).
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] if a policy is invalid or added twice, or if one of these rules is
    /// broken:
    ///
    /// - `timeout` comes first, and is longer than `attempt_timeout` and `idle_timeout`. None is
    ///   zero.
    /// - A breaker, a throttle or an adaptive limit comes after `retry`, to observe each attempt.
    /// - Shedding by queue delay comes after a bulkhead or rate limit with a FIFO queue.
    /// - `attempt_timeout`, `idle_timeout`, `chaos` and `hedge` come last, in that order.
    /// - With `retry` or `hedge`, idempotency is declared.
    /// - With `retry`, a hedge has no budget of its own.
    pub fn build(self) -> Result<Pipeline, ConfigError> {
        let pipeline = self.build_with_event_bus(&Arc::new(EventBus::new(&self.name)))?;
        pipeline.log_lints();
        Ok(pipeline)
    }

    /// Builds a pipeline that emits its events on `event_bus`.
    pub(super) fn build_with_event_bus(
        &self,
        event_bus: &Arc<EventBus>,
    ) -> Result<Pipeline, ConfigError> {
        let seed = self.seed_or_random();
        let shared = self.build_shared(event_bus, |spec| Policy::new(spec, seed, event_bus))?;
        Ok(Pipeline::from(shared))
    }

    /// Builds the pipeline without the checks of [`validate`](Self::validate), and without
    /// lints. A policy can still refuse its own configuration.
    pub(super) fn build_without_validation(&self) -> Result<Pipeline, ConfigError> {
        let event_bus = Arc::new(EventBus::new(&self.name));
        let seed = self.seed_or_random();
        let shared = self.assemble(&event_bus, |spec| Policy::new(spec, seed, &event_bus))?;
        Ok(Pipeline::from(shared))
    }

    /// Validates the builder, then creates each policy with `make_policy`. If validation fails,
    /// `make_policy` is never called.
    pub(super) fn build_shared(
        &self,
        event_bus: &Arc<EventBus>,
        make_policy: impl FnMut(&PolicySpec) -> Result<Policy, ConfigError>,
    ) -> Result<Shared, ConfigError> {
        self.validate()?;

        let mut shared = self.assemble(event_bus, make_policy)?;
        shared.lints = super::lint::lints(&self.specs).into();
        Ok(shared)
    }

    fn assemble(
        &self,
        event_bus: &Arc<EventBus>,
        make_policy: impl FnMut(&PolicySpec) -> Result<Policy, ConfigError>,
    ) -> Result<Shared, ConfigError> {
        let policies: Box<[Policy]> = self
            .specs
            .iter()
            .map(make_policy)
            .collect::<Result<_, _>>()?;

        let needs_start_time = self
            .specs
            .iter()
            .any(|spec| matches!(spec, PolicySpec::Retry(retry) if retry.max_elapsed.is_some()));
        Ok(Shared {
            name: PipelineName::new(event_bus.pipeline_name()),
            event_bus: Arc::clone(event_bus),
            needs_queue_delay: self.specs.iter().any(PolicySpec::needs_queue_delay),
            needs_start_time,
            retrier: policies.iter().find_map(Policy::as_retrier).cloned(),
            policies,
            idempotency: self.idempotency,
            error_classifiers: self.error_classifiers.clone(),
            lints: Box::default(),
            reloadable_id: None,
        })
    }

    /// Runs the checks of [`build`](Self::build) without building the pipeline.
    ///
    /// # Errors
    ///
    /// Returns the first of the [`validation_errors`](Self::validation_errors).
    pub fn validate(&self) -> Result<(), ConfigError> {
        match self.validation_errors().into_iter().next() {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    /// Returns the validation errors, or an empty list if the builder is valid. Each policy
    /// contributes at most one error about its place in the order of policies, and one about its
    /// own configuration.
    #[must_use]
    pub fn validation_errors(&self) -> Vec<ConfigError> {
        let mut errors = super::validate::validate_composition(&self.specs, self.idempotency);
        errors.extend(self.specs.iter().filter_map(|spec| spec.validate().err()));
        errors
    }

    pub(crate) fn name(&self) -> &Arc<str> {
        &self.name
    }

    fn with_policy(mut self, spec: PolicySpec) -> Self {
        self.specs.push(spec);
        self.fit_defaults();
        self
    }

    /// Gives each policy the settings of the others on which its defaults depend.
    fn fit_defaults(&mut self) {
        let mut timeout = None;
        let mut attempt_timeout = None;
        let mut hedged_attempts = 1;
        for spec in &self.specs {
            match spec {
                PolicySpec::Timeout(limit) => timeout = Some(*limit),
                PolicySpec::AttemptTimeout(limit) => attempt_timeout = Some(*limit),
                PolicySpec::IdleTimeout(limit) => {
                    attempt_timeout = attempt_timeout.or(Some(*limit))
                }
                PolicySpec::Hedge(hedge) => hedged_attempts = hedge.attempt_limit(),
                _ => {}
            }
        }

        // Without a call timeout, an attempt can wait for each permit and then run until its own
        // timeout.
        let waits = self.specs.iter().filter_map(PolicySpec::max_wait);
        let longest_attempt =
            attempt_timeout.map(|limit| waits.fold(limit, Duration::saturating_add));
        let longest_call = timeout.or(longest_attempt).unwrap_or_default();

        for spec in &mut self.specs {
            match spec {
                PolicySpec::Retry(retry) => retry.hedged_attempts = hedged_attempts,
                PolicySpec::Breaker(breaker) => breaker.longest_call = longest_call,
                _ => {}
            }
        }
    }
}
