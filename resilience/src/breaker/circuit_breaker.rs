//! [`CircuitBreaker`]: a thread-safe wrapper that drives the state machine with tokio's clock.

use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::config::CircuitBreakerConfig;
use super::fast_path::{FastPathCounter, saturating_nanos};
use super::observable_state::{BreakerState, BreakerStatus, ManualControl, StateTransition};
use super::permit::{CallNotPermitted, CallResult, Permit};
use super::state_machine::BreakerCore;
use crate::classification::Classification;
use crate::clock::{CachedNow, Clock};
use crate::config_error::ConfigError;
use crate::error_classifiers::{ErrorClassifiers, from_predicate};
use crate::logging;
use crate::sync_primitives::{AtomicU64, Mutex, lock_with_backoff};

/// A circuit breaker that can be shared between tasks and threads.
///
/// Wrap each call in [`call`](Self::call), or pass a permit from
/// [`try_acquire`](Self::try_acquire) to [`record`](Self::record).
///
/// While the breaker is closed, acquiring a permit costs one atomic load, plus a clock read with a
/// time-based window or slow-call tracking. Recording a success that would not change the window
/// also costs one atomic load. A time-based window counts successes without locking. Calls that can
/// change the state hold the lock briefly. Recording calls does not allocate.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_resilience::Classification;
/// use greenroom_resilience::breaker::{BreakerState, CircuitBreaker, CircuitBreakerConfig};
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() {
/// let config = CircuitBreakerConfig::consecutive_failures(2);
/// let breaker = CircuitBreaker::new(config).expect("the config is valid");
/// for _ in 0..2 {
///     let permit = breaker.try_acquire().expect("the breaker is closed");
///     breaker.record(permit, Classification::Unknown, None);
/// }
/// assert_eq!(breaker.state(), BreakerState::Open);
/// let rejection = breaker.try_acquire().expect_err("the breaker is open");
/// assert!(rejection.retry_after.is_some_and(|after| after <= Duration::from_secs(5)));
/// # }
/// ```
#[doc(alias = "CircuitBreakerPolicy")]
pub struct CircuitBreaker {
    /// A summary of the breaker's state for lock-free reads: the generation (a counter of state
    /// transitions) shifted left by [`GENERATION_SHIFT`] bits, combined with the flags
    /// [`NEEDS_LOCK`], [`NEEDS_CLOCK`] and [`SUCCESS_IS_NOOP`].
    state_word: AtomicU64,
    /// The end of the open state in nanoseconds since the clock's origin, or 0 if the breaker is
    /// not open. Allows calls to be rejected without locking.
    open_until: AtomicU64,
    fast_path: FastPathCounter,
    inner: Mutex<Inner>,
    clock: Clock,
    listener: Option<TransitionListener>,
    /// The number of state transitions that `notify_listener` has not finished processing.
    pending_notifications: AtomicU64,
    /// The number of calls that were dropped since a result was last recorded.
    dropped_in_a_row: AtomicU32,
    /// The name of the breaker's pipeline, if it has one.
    pipeline: Option<Arc<str>>,
    error_classifiers: ErrorClassifiers,
}

/// A callback that is invoked on state transitions.
type TransitionListener = Box<dyn Fn(StateTransition) + Send + Sync>;

#[derive(Debug)]
struct Inner {
    core: BreakerCore,
    rng: ChaCha8Rng,
}

/// A permit for one call through a [`CircuitBreaker`].
///
/// Pass it to [`record`](CircuitBreaker::record) when the call completes, or to
/// [`cancel`](CircuitBreaker::cancel) if the call is dropped.
#[derive(Debug)]
#[must_use = "pass the permit to `record` or `cancel`, or a half-open breaker keeps waiting for it"]
pub struct CallPermit {
    permit: Permit,
    /// The start time of the call. `None` if the breaker did not need to read the clock.
    started_at: Option<Duration>,
}

impl CallPermit {
    /// Leaves `duration`, a part of the time since the call started, out of its latency.
    pub(crate) fn exclude_from_latency(&mut self, duration: Duration) {
        if let Some(started_at) = &mut self.started_at {
            *started_at = started_at.saturating_add(duration);
        }
    }
}

impl CircuitBreaker {
    /// Creates a closed circuit breaker.
    ///
    /// # Errors
    ///
    /// Returns an error if [`CircuitBreakerConfig::validate`] rejects `config`.
    #[expect(
        clippy::disallowed_methods,
        reason = "a breaker has no system; tests use `with_seed`"
    )]
    pub fn new(config: CircuitBreakerConfig) -> Result<Self, ConfigError> {
        Self::with_seed(config, RandomState::new().hash_one(()))
    }

    /// Creates a closed circuit breaker for a reproducible test. `seed` determines the jitter of
    /// the open duration and the selection of calls during a half-open ramp.
    ///
    /// # Errors
    ///
    /// Returns an error if [`CircuitBreakerConfig::validate`] rejects `config`.
    pub fn with_seed(config: CircuitBreakerConfig, seed: u64) -> Result<Self, ConfigError> {
        config.validate()?;

        let core = BreakerCore::new(config);
        Ok(Self {
            state_word: AtomicU64::new(encode_state_word(&core)),
            open_until: AtomicU64::new(0),
            fast_path: FastPathCounter::new(),
            inner: Mutex::new(Inner {
                core,
                rng: ChaCha8Rng::seed_from_u64(seed),
            }),
            clock: Clock::new(),
            listener: None,
            pending_notifications: AtomicU64::new(0),
            dropped_in_a_row: AtomicU32::new(0),
            pipeline: None,
            error_classifiers: ErrorClassifiers::default(),
        })
    }

    /// Says which errors of type `E` are failures in [`call`](Self::call). Default: all. Any other
    /// error counts as a success.
    #[must_use]
    pub fn fails_when<E: fmt::Display + fmt::Debug + Send + Sync + 'static>(
        self,
        is_failure: impl Fn(&E) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.error_classifiers.insert(from_predicate(is_failure));
        self
    }

    pub(crate) fn error_classifiers(&self) -> &ErrorClassifiers {
        &self.error_classifiers
    }

    /// Names the pipeline in the breaker's log lines.
    pub(crate) fn in_pipeline(mut self, name: &Arc<str>) -> Self {
        self.pipeline = Some(Arc::clone(name));
        self
    }

    /// Registers `listener` to receive state transitions in order, after the lock is released.
    /// Transitions that occur while the listener is running are merged into one, from the first
    /// state to the last, and dropped if those are the same. The listener consumes the transitions,
    /// so [`take_transition`](Self::take_transition) does not return them.
    pub(crate) fn on_transition(
        mut self,
        listener: impl Fn(StateTransition) + Send + Sync + 'static,
    ) -> Self {
        self.listener = Some(Box::new(listener));
        self
    }

    /// Acquires a permit for one call, without waiting.
    ///
    /// # Errors
    ///
    /// Returns [`CallNotPermitted`] if the breaker is open or forced open, or if it is half-open
    /// and does not admit the call as a trial call.
    pub fn try_acquire(&self) -> Result<CallPermit, CallNotPermitted> {
        let now = &mut CachedNow::default();
        if let Some(permit) = self.try_acquire_fast(now) {
            return Ok(permit);
        }

        self.check_not_open(now)?;
        self.try_acquire_locked(now)
    }

    /// Returns whether the current state permits every call, without locking.
    pub(crate) fn permits_every_call(&self) -> bool {
        self.state_word.load(Ordering::Acquire) & NEEDS_LOCK == 0
    }

    /// Acquires a permit without locking. Returns `None` unless the current state permits every
    /// call.
    #[inline]
    pub(crate) fn try_acquire_fast(&self, now: &mut CachedNow) -> Option<CallPermit> {
        let state_word = self.state_word.load(Ordering::Acquire);
        if state_word & NEEDS_LOCK != 0 {
            return None;
        }

        let needs_clock = state_word & NEEDS_CLOCK != 0;
        Some(CallPermit {
            permit: Permit::new(state_word >> GENERATION_SHIFT),
            started_at: needs_clock.then(|| now.since_origin(&self.clock)),
        })
    }

    /// Rejects the call without locking if the breaker is known to be open. Inlined so that the
    /// rejection is built where the caller reads it.
    #[inline(always)]
    pub(crate) fn check_not_open(&self, now: &mut CachedNow) -> Result<(), CallNotPermitted> {
        match self.open_for(now) {
            None => Ok(()),
            retry_after => Err(CallNotPermitted {
                state: BreakerState::Open,
                retry_after,
            }),
        }
    }

    #[inline(never)]
    fn open_for(&self, now: &mut CachedNow) -> Option<Duration> {
        let now = now.since_origin(&self.clock);
        let open_until = Duration::from_nanos(self.open_until.load(Ordering::Acquire));
        (now < open_until).then(|| open_until - now)
    }

    /// Acquires a permit from the state machine.
    #[inline]
    pub(crate) fn try_acquire_locked(
        &self,
        now: &mut CachedNow,
    ) -> Result<CallPermit, CallNotPermitted> {
        let now = now.since_origin(&self.clock);
        let permit = self.with_core(|core, rng| core.try_acquire(now, rng))?;
        Ok(CallPermit {
            permit,
            started_at: Some(now),
        })
    }

    /// Records the result of the call that `call_permit` was acquired for. The result is ignored if
    /// the breaker has changed state since the permit was acquired.
    ///
    /// `retry_after` is the delay that the service requested, if any. If this call opens the
    /// breaker, the breaker stays open at least that long, capped at
    /// [`max_retry_after`](CircuitBreakerConfig::max_retry_after).
    #[expect(
        clippy::needless_pass_by_value,
        reason = "consuming the permit prevents recording a call twice"
    )]
    pub fn record(
        &self,
        call_permit: CallPermit,
        classification: Classification,
        retry_after: Option<Duration>,
    ) {
        self.complete(&call_permit, Some(classification), retry_after);
    }

    /// Records that a permitted call was dropped before it completed.
    /// [`CircuitBreakerConfig::on_cancel`] determines how the call is counted.
    #[expect(
        clippy::needless_pass_by_value,
        reason = "consuming the permit prevents recording a call twice"
    )]
    pub fn cancel(&self, call_permit: CallPermit) {
        self.complete(&call_permit, None, None);
    }

    /// Records the result of a call, or a cancellation if `classification` is `None`. Must be
    /// called only once per permit.
    #[inline]
    pub(crate) fn complete(
        &self,
        call_permit: &CallPermit,
        classification: Option<Classification>,
        retry_after: Option<Duration>,
    ) {
        // Reading first keeps the cache line shared between cores.
        if self.dropped_in_a_row.load(Ordering::Relaxed) > 0
            && classification.is_some_and(Classification::is_counted)
        {
            self.dropped_in_a_row.store(0, Ordering::Relaxed);
        }

        let is_success = classification == Some(Classification::Success);
        if !is_success || !self.is_success_noop(&call_permit.permit) {
            self.complete_slow(call_permit, classification, retry_after);
        }
    }

    /// Records the result of a call, or a cancellation if `classification` is `None`. Takes the
    /// lock unless the call is a success that `FastPathCounter` can count.
    #[inline(never)]
    fn complete_slow(
        &self,
        call_permit: &CallPermit,
        classification: Option<Classification>,
        retry_after: Option<Duration>,
    ) {
        let permit = Permit::new(call_permit.permit.generation());
        let is_success = classification == Some(Classification::Success);

        // Reading the clock is the most expensive step. Skip it for a success that has no start
        // time, because such a success rarely needs the current time.
        let needs_clock = !is_success || call_permit.started_at.is_some();
        let now = needs_clock.then(|| self.clock.now());
        let elapsed = match (now, call_permit.started_at) {
            (Some(now), Some(started_at)) => now.saturating_sub(started_at),
            _ => Duration::ZERO,
        };

        if is_success
            && let Some(now) = now
            && self.fast_path.try_increment(&permit, elapsed, now)
        {
            return;
        }

        self.with_core(|core, rng| {
            let now = match now {
                Some(now) => now,
                None if core.success_may_trip() => self.clock.now(),
                // The state machine replaces this with the latest time that it has seen.
                None => Duration::ZERO,
            };

            let Some(classification) = classification else {
                core.cancel(permit, elapsed, now, rng);
                return;
            };

            let result = CallResult {
                classification,
                elapsed,
                retry_after,
            };
            core.record(permit, result, now, rng);
        });

        if classification.is_none() {
            self.count_dropped_call();
        }
    }

    /// Warns once if so many calls in a row were dropped that they could have opened the breaker.
    /// Their callers probably leave before a timeout turns a hung call into a failure.
    #[cold]
    fn count_dropped_call(&self) {
        let Some(limit) = self.inner.lock().core.dropped_calls_to_report() else {
            return;
        };

        let dropped = self
            .dropped_in_a_row
            .fetch_add(1, Ordering::Relaxed)
            .wrapping_add(1);
        if dropped == limit {
            logging::warn!(
                pipeline = self.pipeline.as_deref(),
                "circuit_breaker cannot see whether the service hangs, because callers dropped the \
                 last {dropped} calls unfinished; set a timeout shorter than theirs, or \
                 `OnCancel::Failure`"
            );
        }
    }

    /// Sets the breaker's manual override, ends any open or half-open state, and resets the window
    /// and all counters.
    pub fn set_control(&self, control: ManualControl) {
        self.with_core(|core, _| core.set_control(control));
    }

    /// Replaces the configuration and keeps the current state.
    ///
    /// In-flight calls are recorded under the new configuration. The new thresholds are first
    /// evaluated when the next call completes. An open breaker keeps its remaining open duration,
    /// and a half-open breaker keeps its original number of trial calls.
    ///
    /// A resized count-based window keeps the newest calls that fit. A resized time-based window
    /// keeps the calls that it still covers, at the resolution of the old window. Switching between
    /// the two kinds clears the window, because one does not store timestamps and the other does
    /// not store the order of calls.
    ///
    /// # Errors
    ///
    /// Returns an error, and changes nothing, if [`CircuitBreakerConfig::validate`] rejects
    /// `config`.
    pub fn reconfigure(&self, config: CircuitBreakerConfig) -> Result<(), ConfigError> {
        config.validate()?;

        let now = self.clock.now();
        self.with_core(|core, _| core.reconfigure(config, now));
        Ok(())
    }

    /// Returns the breaker's current state. An open breaker becomes half-open only on the first
    /// call after its open duration has elapsed.
    #[must_use]
    pub fn state(&self) -> BreakerState {
        self.inner.lock().core.state()
    }

    /// Returns a snapshot of the state, the call counts and the remaining open duration.
    #[must_use]
    pub fn status(&self) -> BreakerStatus {
        let now = self.clock.now();
        self.with_core(|core, _| BreakerStatus {
            state: core.state(),
            window: core.counts(now),
            open_remaining: core.open_remaining(now),
        })
    }

    /// Returns whether the window holds a failed or slow call, or a consecutive-failure threshold
    /// is configured and the count of consecutive failures is nonzero.
    pub(crate) fn has_failures(&self, now: &mut CachedNow) -> bool {
        let now = now.since_origin(&self.clock);
        self.with_core(|core, _| core.has_failures(now))
    }

    /// Returns the breaker's state transition since this method was last called, if any.
    ///
    /// Several transitions are merged into one, from the first state to the last. Returns `None` if
    /// those two states are the same.
    pub fn take_transition(&self) -> Option<StateTransition> {
        self.inner.lock().core.take_transition()
    }

    /// Returns whether recording a success would change nothing. This is the common case, and it
    /// only reads shared memory, so cores do not contend for the cache line.
    #[inline]
    fn is_success_noop(&self, permit: &Permit) -> bool {
        let noop_word = (permit.generation() << GENERATION_SHIFT) | SUCCESS_IS_NOOP;
        self.state_word.load(Ordering::Acquire) == noop_word
    }

    #[inline]
    fn with_core<R>(&self, f: impl FnOnce(&mut BreakerCore, &mut ChaCha8Rng) -> R) -> R {
        let mut inner = lock_with_backoff(&self.inner);
        let Inner { core, rng } = &mut *inner;

        // The successes that were counted without locking came first, so `f` must see them.
        core.add_successes(self.fast_path.disable_and_take());
        let result = f(core, rng);

        // Publish the state word under the lock, so that it never reverts to an earlier state.
        // Write it only when it changes, because every caller reads it.
        let previous = self.state_word.load(Ordering::Relaxed);
        let state_word = encode_state_word(core);
        if previous != state_word {
            self.state_word.store(state_word, Ordering::Release);
            let open_until = saturating_nanos(core.open_until().unwrap_or_default());
            self.open_until.store(open_until, Ordering::Release);
        }

        if let Some(bounds) = core.fast_path_bounds() {
            self.fast_path.enable(core.generation(), bounds);
        }

        // A new generation indicates a state transition.
        if previous >> GENERATION_SHIFT != state_word >> GENERATION_SHIFT {
            // The listener runs without the lock, and `notify_listener` takes it again.
            drop(inner);
            self.notify_listener();
        }

        result
    }

    /// Passes the state transition that has not been reported yet, if any, to the listener.
    ///
    /// If another thread is already notifying, that thread also delivers this transition. The
    /// latest transition is therefore delivered last, and no thread blocks. A panic in the listener
    /// is caught, so that the call that caused the transition still releases its other permits,
    /// such as a bulkhead's.
    #[cold]
    fn notify_listener(&self) {
        let Some(listener) = &self.listener else {
            return;
        };

        let already_pending = self.pending_notifications.fetch_add(1, Ordering::AcqRel);
        if already_pending > 0 {
            return;
        }

        loop {
            if let Some(transition) = self.take_transition() {
                let _ = catch_unwind(AssertUnwindSafe(|| listener(transition)));
            }

            let was_last = self.pending_notifications.fetch_sub(1, Ordering::AcqRel) == 1;
            if was_last {
                break;
            }
        }
    }
}

impl fmt::Debug for CircuitBreaker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CircuitBreaker")
            .field(&self.status())
            .finish()
    }
}

/// The position of the generation in the state word. The bits below it hold the flags.
const GENERATION_SHIFT: u32 = 3;

/// Flag: the breaker is open, half-open or forced open, so a permit must be acquired with
/// `try_acquire_locked`.
const NEEDS_LOCK: u64 = 1;
/// Flag: the state machine needs timestamps for calls.
const NEEDS_CLOCK: u64 = 2;
/// Flag: recording a success would change nothing.
const SUCCESS_IS_NOOP: u64 = 4;

fn encode_state_word(core: &BreakerCore) -> u64 {
    let admits_all = matches!(
        core.state(),
        BreakerState::Closed | BreakerState::Disabled | BreakerState::MetricsOnly
    );

    let mut state_word = core.generation() << GENERATION_SHIFT;
    if !admits_all {
        state_word |= NEEDS_LOCK;
    }
    if core.needs_clock() {
        state_word |= NEEDS_CLOCK;
    }
    if core.is_success_noop() {
        state_word |= SUCCESS_IS_NOOP;
    }
    state_word
}
