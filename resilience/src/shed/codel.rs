//! [`Codel`]: the CoDel (controlled delay) state machine, which sheds load by queue delay.
//!
//! # Design
//!
//! The only input from the queue is how long each call waited, so the same state machine serves
//! bulkheads and mailboxes. Overload ends at half the target delay rather than at the target,
//! because the delay settles around the target while calls are being shed.

use std::time::Duration;

use super::criticality::Criticality;
use crate::config_error::ConfigError;

/// The configuration of shedding by queue delay (CoDel): a target delay and an interval.
///
/// A queue is overloaded when its delay has stayed above the target for a whole interval. Such a
/// standing queue does not drain, and only adds latency to every call. The overload lasts until the
/// queue empties or its delay falls to half the target. Until then, calls are shed if their delay
/// exceeds a multiple of the target:
///
/// | criticality | maximum delay |
/// | --- | --- |
/// | sheddable | the target |
/// | sheddable-plus | 1.5 times the target |
/// | critical | twice the target |
/// | critical-plus | four times the target |
///
/// folly's `Codel` also sheds above twice the target. The queue delay settles at the lowest
/// threshold that sheds enough load, so no other calls are shed while shedding the sheddable ones
/// is sufficient.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CodelConfig {
    pub(super) target: Duration,
    pub(super) interval: Duration,
}

impl CodelConfig {
    /// Creates a configuration with the given `target` delay and an interval of 100 ms.
    ///
    /// Choose a delay that callers can tolerate. It should be at least the service time of one call
    /// divided by the number of calls served concurrently, or even a very short queue looks
    /// overloaded.
    #[must_use]
    pub const fn target(target: Duration) -> Self {
        Self {
            target,
            interval: Duration::from_millis(100),
        }
    }

    /// Sets how long the queue delay must stay above the target before shedding starts. Shorter
    /// bursts are queued and served. Choose about the time that callers can wait.
    ///
    /// Default: 100 ms, as used by Nichols and Jacobson and on Facebook's servers.
    #[must_use]
    pub const fn interval(mut self, interval: Duration) -> Self {
        self.interval = interval;
        self
    }

    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] if the target is zero, or the interval is not longer than the
    /// target.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let &Self { target, interval } = self;
        if target.is_zero() {
            return Err(ConfigError::new(
                "load_shed.target_delay",
                "the target delay must be greater than zero",
            ));
        }

        if interval <= target {
            return Err(ConfigError::new(
                "load_shed.interval",
                &format!("the interval ({interval:?}) must exceed the target ({target:?})"),
            ));
        }

        Ok(())
    }

    /// Returns the maximum queue delay with which a call of this `criticality` is still served
    /// during overload.
    #[must_use]
    pub fn max_delay(&self, criticality: Criticality) -> Duration {
        const HALF_TARGET_MULTIPLES: [u32; 4] = [2, 3, 4, 8];
        let halves = HALF_TARGET_MULTIPLES[criticality.index()];
        self.target.saturating_mul(halves) / 2
    }
}

/// A target queue delay of 5 ms, as used by Nichols and Jacobson and on Facebook's servers.
impl Default for CodelConfig {
    fn default() -> Self {
        Self::target(Duration::from_millis(5))
    }
}

/// A CoDel (controlled delay) overload detector, which uses queue delay to distinguish a standing
/// queue from one that is absorbing a burst.
///
/// Based on Nichols and Jacobson, "Controlling Queue Delay" (ACM Queue, 2012), in the variant for
/// servers from Maurer, "Fail at Scale" (ACM Queue, 2015) and folly's `Codel`. During overload it
/// sheds every call that waited too long, rather than one at a time as for packets, because callers
/// do not slow down in response to one rejection.
///
/// This is a pure state machine that works with any queue: the consumer reports the delay of each
/// call that it dequeues. `now` is the time since an arbitrary origin. If it goes backward, the
/// latest value seen is used.
///
/// FIFO is the worst order under overload, because each call is served just before or just after
/// its caller gives up. If possible, a queue should then serve the newest call first (Maurer's
/// "adaptive LIFO"). To do so, check [`is_overloaded`](Self::is_overloaded), pass the delay of the
/// *oldest* call to [`observe`](Self::observe), and pass each dequeued call's own delay to
/// [`should_serve`](Self::should_serve).
///
/// # Examples
///
/// ```
/// # #[cfg(feature = "unstable")] {
/// use std::time::Duration;
///
/// use greenroom_resilience::Criticality;
/// use greenroom_resilience::shed::CodelConfig;
/// use greenroom_resilience::unstable::Codel;
///
/// let ms = Duration::from_millis;
/// let mut codel = Codel::new(CodelConfig::target(ms(5)).interval(ms(100)));
/// // A call is dequeued every 10 ms, and each has waited 20 ms.
/// let served = (0..=11).map(|call| codel.admit(ms(20), Criticality::Critical, ms(call * 10)));
/// let served: Vec<bool> = served.collect();
/// assert_eq!(served.iter().filter(|served| !**served).count(), 2, "shedding starts at 100 ms");
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Codel {
    config: CodelConfig,
    last_dequeue_at: Option<Duration>,
    /// Start of the current period in which every queue delay exceeded the target delay.
    above_target_since: Option<Duration>,
    overloaded: bool,
}

impl Codel {
    /// Creates the state for an empty queue. `config` must be [valid](CodelConfig::validate).
    #[must_use]
    pub fn new(config: CodelConfig) -> Self {
        debug_assert_eq!(config.validate(), Ok(()), "config must be valid");
        Self {
            config,
            last_dequeue_at: None,
            above_target_since: None,
            overloaded: false,
        }
    }

    /// Returns a copy of this overload detector with `config` applied. An ongoing overload
    /// continues until the queue empties or its delay falls to half the new target.
    pub(super) fn reconfigured(&self, config: CodelConfig) -> Self {
        Self {
            config,
            ..self.clone()
        }
    }

    /// Records that a call was dequeued in FIFO order after a delay of `waited`, and returns
    /// whether to serve it.
    #[must_use = "a call that is not admitted must be shed"]
    pub fn admit(&mut self, waited: Duration, criticality: Criticality, now: Duration) -> bool {
        self.observe(waited, now);
        self.should_serve(waited, criticality)
    }

    /// Records `waited`, the delay of the oldest call in the queue. Call this on every dequeue.
    pub fn observe(&mut self, waited: Duration, now: Duration) {
        let CodelConfig { target, interval } = self.config;
        let previous_dequeue = self.last_dequeue_at;
        let now = previous_dequeue.map_or(now, |previous| previous.max(now));
        self.last_dequeue_at = Some(now);

        // If this call arrived after the previous dequeue, the queue was empty in between, however
        // long the server was busy.
        let was_empty =
            previous_dequeue.is_none_or(|previous| now.saturating_sub(waited) > previous);
        if was_empty || waited <= target {
            self.above_target_since = None;
        }

        // Use half the target as hysteresis, because shedding itself brings the delay down to the
        // target.
        if was_empty || waited <= target / 2 {
            self.overloaded = false;
        }

        if waited > target {
            let since = *self.above_target_since.get_or_insert(now);
            if now - since >= interval {
                self.overloaded = true;
            }
        }
    }

    /// Returns whether to serve a call with a delay of `waited`, based on the last observation.
    #[must_use]
    pub fn should_serve(&self, waited: Duration, criticality: Criticality) -> bool {
        !self.overloaded || waited <= self.config.max_delay(criticality)
    }

    /// Returns whether the queue was overloaded at the last observation.
    #[must_use]
    pub fn is_overloaded(&self) -> bool {
        self.overloaded
    }
}
