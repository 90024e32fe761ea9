//! [`CircuitBreaker`]: the machine behind a lock, on tokio's clock.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering;
use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::config::CircuitBreakerConfig;
use super::fast_path::{FastPathCounter, saturating_nanos};
use super::permit::{CallNotPermitted, CallResult, Permit};
use super::state::BreakerCore;
use super::status::{BreakerState, BreakerStatus, ManualControl, StateTransition};
use crate::classification::Classification;
use crate::clock::{CachedNow, Clock};
use crate::sync::{AtomicU64, Mutex, lock_with_backoff};

/// A circuit breaker that any number of callers share.
///
/// A closed breaker admits with one atomic load, and with another it knows a success that would
/// change nothing. In a window of time it counts successes beside its lock. Whatever can change its
/// state takes the lock, for nanoseconds. Nothing is allocated after it is made.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_resilience::Classification;
/// use greenroom_resilience::breaker::{CircuitBreakerConfig, BreakerState, CircuitBreaker};
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() {
/// let breaker = CircuitBreaker::new(CircuitBreakerConfig::consecutive_failures(2), 7).expect("sound settings");
/// for _ in 0..2 {
///     let admitted = breaker.try_acquire().expect("it is closed");
///     breaker.record(admitted, Classification::Unknown, None);
/// }
/// assert_eq!(breaker.state(), BreakerState::Open);
/// let rejection = breaker.try_acquire().expect_err("it is open");
/// assert!(rejection.retry_after.is_some_and(|after| after <= Duration::from_secs(5)));
/// # }
/// ```
#[doc(alias = "CircuitBreakerPolicy")]
pub struct CircuitBreaker {
    /// The machine's generation, times eight, and what callers have to know of it: [`NEEDS_LOCK`],
    /// [`NEEDS_CLOCK`] and [`SETTLED`].
    state_word: AtomicU64,
    /// Until when it is open, in nanoseconds since the clock's origin, so that a rejection takes no
    /// lock; 0 while it is not.
    open_until: AtomicU64,
    fast_path: FastPathCounter,
    inner: Mutex<Inner>,
    clock: Clock,
    listener: Option<TransitionListener>,
    /// Changes that were not told yet.
    pending_notifications: AtomicU64,
}

/// Who is told of each change of state.
type TransitionListener = Box<dyn Fn(StateTransition) + Send + Sync>;

#[derive(Debug)]
struct Inner {
    core: BreakerCore,
    rng: ChaCha8Rng,
}

/// A call that was admitted, and when.
///
/// Whoever drops the call must [cancel](CircuitBreaker::cancel) it.
#[derive(Debug)]
#[must_use = "a call that is neither recorded nor cancelled keeps its place in a trial"]
pub struct CallPermit {
    permit: Permit,
    /// Known where the breaker needs the time.
    started_at: Option<Duration>,
}

impl CircuitBreaker {
    /// A closed breaker. `seed` decides the jitter of its open times and the draws of a ramp.
    ///
    /// # Errors
    ///
    /// What [`Breaker::check`] finds.
    pub fn new(
        config: CircuitBreakerConfig,
        seed: u64,
    ) -> Result<Self, super::CircuitBreakerConfigError> {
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
        })
    }

    /// Has each change of state told to `told`, after the lock and in their order. Of changes that
    /// are made meanwhile the last one is told, as one from the first's beginning. Nothing is left
    /// then for [`take_transition`](Self::take_transition).
    pub(crate) fn on_transition(
        mut self,
        listener: impl Fn(StateTransition) + Send + Sync + 'static,
    ) -> Self {
        self.listener = Some(Box::new(listener));
        self
    }

    /// Asks for leave to make a call.
    ///
    /// # Errors
    ///
    /// A [`CallNotPermitted`] while it is open, and while it tries and has admitted enough.
    pub fn try_acquire(&self) -> Result<CallPermit, CallNotPermitted> {
        let now = &mut CachedNow::default();
        self.try_acquire_fast(now)
            .map_or_else(|| self.try_acquire_slow(now), Ok)
    }

    /// Lets a call in without a question to the machine, where that admits all.
    #[inline]
    pub(crate) fn try_acquire_fast(&self, now: &mut CachedNow) -> Option<CallPermit> {
        let state_word = self.state_word.load(Ordering::Acquire);
        if state_word & NEEDS_LOCK != 0 {
            return None;
        }
        Some(CallPermit {
            permit: Permit::new(state_word >> 3),
            started_at: (state_word & NEEDS_CLOCK != 0).then(|| now.since_origin(&self.clock)),
        })
    }

    /// Asks the machine for leave.
    #[inline]
    pub(crate) fn try_acquire_slow(
        &self,
        now: &mut CachedNow,
    ) -> Result<CallPermit, CallNotPermitted> {
        let now = now.since_origin(&self.clock);
        let open_until = Duration::from_nanos(self.open_until.load(Ordering::Acquire));
        if now < open_until {
            return Err(CallNotPermitted {
                state: BreakerState::Open,
                retry_after: Some(open_until - now),
            });
        }
        let permit = self.with_core(|core, rng| core.try_acquire(now, rng))?;
        let started_at = Some(now);
        Ok(CallPermit { permit, started_at })
    }

    /// Counts how an admitted call ended; `retry_after` is when the service asked to be called
    /// again.
    #[expect(clippy::needless_pass_by_value, reason = "no call counts twice")]
    pub fn record(
        &self,
        call_permit: CallPermit,
        classification: Classification,
        retry_after: Option<Duration>,
    ) {
        self.complete(&call_permit, Some(classification), retry_after);
    }

    /// Counts an admitted call that was dropped before its end, as the settings say.
    #[expect(clippy::needless_pass_by_value, reason = "no call counts twice")]
    pub fn cancel(&self, call_permit: CallPermit) {
        self.complete(&call_permit, None, None);
    }

    /// Counts how an admitted call ended, without a verdict one that was dropped: once, as the
    /// caller sees to.
    #[inline]
    pub(crate) fn complete(
        &self,
        call_permit: &CallPermit,
        classification: Option<Classification>,
        retry_after: Option<Duration>,
    ) {
        if classification != Some(Classification::Success)
            || !self.is_success_noop(&call_permit.permit)
        {
            self.complete_slow(call_permit, classification, retry_after);
        }
    }

    /// Tells the machine how a call ended.
    #[inline(never)]
    fn complete_slow(
        &self,
        call_permit: &CallPermit,
        classification: Option<Classification>,
        retry_after: Option<Duration>,
    ) {
        let permit = Permit::new(call_permit.permit.generation());
        let is_success = classification == Some(Classification::Success);
        // To read the clock costs more than all the rest, and hardly a success needs it where the
        // breaker does not.
        let now = (!is_success || call_permit.started_at.is_some()).then(|| self.clock.now());
        let elapsed = now.zip(call_permit.started_at);
        let elapsed = elapsed.map_or(Duration::ZERO, |(now, started_at)| {
            now.saturating_sub(started_at)
        });
        if is_success && now.is_some_and(|now| self.fast_path.try_increment(&permit, elapsed, now))
        {
            return;
        }
        self.with_core(|core, rng| {
            let now = match now {
                Some(now) => now,
                None if core.success_may_trip() => self.clock.now(),
                None => Duration::ZERO,
            };
            let Some(classification) = classification else {
                return core.cancel(permit, elapsed, now, rng);
            };
            let result = CallResult {
                classification,
                elapsed,
                retry_after,
            };
            core.record(permit, result, now, rng);
        });
    }

    /// Does as told, and forgets what it has counted.
    pub fn set_control(&self, control: ManualControl) {
        self.with_core(|core, _| core.set_control(control));
    }

    /// Takes on other settings, which must have been [checked](Breaker::check), and keeps its
    /// state.
    ///
    /// Calls that were admitted count by the new settings when they end. Whether it is to open is
    /// decided when the next call ends, and not before. It stays open as long as it was told, and a
    /// trial that runs goes on with as many calls as it began with.
    ///
    /// The window keeps what fits: of the last calls the newest, of a window of time what it still
    /// covers, within the accuracy of the old one. A window of the other kind begins empty, since
    /// the one has forgotten the times and the other the order.
    ///
    /// # Errors
    ///
    /// What [`Breaker::check`] finds; nothing is changed then.
    pub fn reconfigure(
        &self,
        config: CircuitBreakerConfig,
    ) -> Result<(), super::CircuitBreakerConfigError> {
        config.validate()?;
        let now = self.clock.now();
        self.with_core(|core, _| core.reconfigure(config, now));
        Ok(())
    }

    /// What it does with calls, as of the last one: the end of its open time is noticed by the next
    /// call.
    #[must_use]
    pub fn state(&self) -> BreakerState {
        self.inner.lock().core.state()
    }

    /// What it is now.
    #[must_use]
    pub fn status(&self) -> BreakerStatus {
        let now = self.clock.now();
        self.with_core(|core, _| BreakerStatus {
            state: core.state(),
            window: core.counts(now),
            open_remaining: core.open_remaining(now),
        })
    }

    /// Whether it remembers a failure, or a call that was too slow.
    pub(crate) fn has_failures(&self, now: &mut CachedNow) -> bool {
        let now = now.since_origin(&self.clock);
        self.with_core(|core, _| core.has_failures(now))
    }

    /// The last change of state that was not taken yet.
    pub fn take_transition(&self) -> Option<StateTransition> {
        self.inner.lock().core.take_transition()
    }

    /// Whether a success would change nothing. Nearly always it is so, and callers on several cores
    /// then share what none of them writes.
    #[inline]
    fn is_success_noop(&self, permit: &Permit) -> bool {
        self.state_word.load(Ordering::Acquire) == permit.generation() << 3 | SUCCESS_IS_NOOP
    }

    #[inline]
    fn with_core<R>(&self, f: impl FnOnce(&mut BreakerCore, &mut ChaCha8Rng) -> R) -> R {
        let mut inner = lock_with_backoff(&self.inner);
        let Inner { core: machine, rng } = &mut *inner;
        machine.add_successes(self.fast_path.disable_and_take());
        let result = f(machine, rng);
        // Under the lock, so that the gate never goes back to an earlier state. Only written where
        // it changes: every caller reads it.
        let (previous, state_word) = (
            self.state_word.load(Ordering::Relaxed),
            encode_state_word(machine),
        );
        if previous != state_word {
            self.state_word.store(state_word, Ordering::Release);
            let open_until = saturating_nanos(machine.open_until().unwrap_or_default());
            self.open_until.store(open_until, Ordering::Release);
        }
        if let Some(bounds) = machine.fast_path_bounds() {
            self.fast_path.enable(machine.generation(), bounds);
        }
        // Another generation is another state.
        if previous >> 3 != state_word >> 3 {
            drop(inner);
            self.notify_listener();
        }
        result
    }

    /// Tells of a change. Who comes while another one tells leaves it to that one: so the last that
    /// is told is the last that was made, and nobody waits. A panic of who is told ends there: the
    /// call that made the change has more policies to leave.
    #[cold]
    fn notify_listener(&self) {
        let Some(listener) = &self.listener else {
            return;
        };
        if self.pending_notifications.fetch_add(1, Ordering::AcqRel) > 0 {
            return;
        }
        loop {
            if let Some(transition) = self.take_transition() {
                let _ = catch_unwind(AssertUnwindSafe(|| listener(transition)));
            }
            if self.pending_notifications.fetch_sub(1, Ordering::AcqRel) == 1 {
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

/// Calls must ask the machine.
const NEEDS_LOCK: u64 = 1;
/// The machine has to know the time.
const NEEDS_CLOCK: u64 = 2;
/// Another success would change nothing.
const SUCCESS_IS_NOOP: u64 = 4;

fn encode_state_word(core: &BreakerCore) -> u64 {
    let admits_all = matches!(
        core.state(),
        BreakerState::Closed | BreakerState::Disabled | BreakerState::MetricsOnly
    );
    let flag = |is_set: bool, flag: u64| if is_set { flag } else { 0 };
    core.generation() << 3
        | flag(!admits_all, NEEDS_LOCK)
        | flag(core.needs_clock(), NEEDS_CLOCK)
        | flag(core.is_success_noop(), SUCCESS_IS_NOOP)
}
