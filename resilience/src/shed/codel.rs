//! [`Codel`]: the machine that sheds by the time calls wait in a queue.

use std::time::Duration;

use super::criticality::Criticality;
use super::error::LoadShedderConfigError;

/// How long a call may have waited in a queue that is overloaded: plain data, the settings of a
/// [`Codel`](super::Codel).
///
/// A queue is overloaded when calls have waited longer than the target all through an interval:
/// then it does not drain, and what it holds only adds to the latency of every call. Then, calls
/// that waited longer than so many times the target are shed:
///
/// | criticality | shed above |
/// | --- | --- |
/// | sheddable | the target |
/// | sheddable-plus | 1.5 times the target |
/// | critical | twice the target |
/// | critical-plus | four times the target |
///
/// Twice is what folly's `Codel` sheds above. The wait settles at the lowest of these at which
/// enough is shed: while there are enough sheddable calls to shed, no other is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CodelConfig {
    pub(super) target: Duration,
    pub(super) interval: Duration,
}

impl CodelConfig {
    /// A target, with an interval of 100 ms.
    ///
    /// Take what a call may wait without anybody minding, and not less than one call takes to be
    /// served divided by how many are served at once: a queue that is hardly one then looks
    /// overloaded.
    #[must_use]
    pub const fn target(target: Duration) -> Self {
        Self {
            target,
            interval: Duration::from_millis(100),
        }
    }

    /// Sets for how long every call must have waited longer than the target. Bursts that are over
    /// sooner are queued and served. 100 ms unless set, as Nichols and Jacobson have it, and
    /// Facebook for its servers; about as long as callers can wait.
    #[must_use]
    pub const fn interval(mut self, interval: Duration) -> Self {
        self.interval = interval;
        self
    }

    /// Says whether these settings make sense.
    ///
    /// # Errors
    ///
    /// [`LoadShedderConfigError::ZeroTarget`], and [`LoadShedderConfigError::IntervalTooShort`] where the interval is not
    /// longer than the target.
    pub fn validate(&self) -> Result<(), LoadShedderConfigError> {
        let &Self { target, interval } = self;
        if target.is_zero() {
            return Err(LoadShedderConfigError::ZeroTarget);
        }
        if interval <= target {
            return Err(LoadShedderConfigError::IntervalTooShort { target, interval });
        }
        Ok(())
    }

    /// The longest wait with which a call is served while the queue is overloaded.
    #[must_use]
    pub fn max_delay(&self, criticality: Criticality) -> Duration {
        const HALF_TARGET_MULTIPLES: [u32; 4] = [2, 3, 4, 8];
        self.target
            .saturating_mul(HALF_TARGET_MULTIPLES[criticality.index()])
            / 2
    }
}

/// A target of 5 ms, as Nichols and Jacobson have it, and Facebook for its servers.
impl Default for CodelConfig {
    fn default() -> Self {
        Self::target(Duration::from_millis(5))
    }
}

/// Controlled delay: tells a queue that has to be shortened from one that only takes up a burst, by
/// the time for which calls waited in it.
///
/// After Nichols and Jacobson, "Controlling Queue Delay" (ACM Queue, 2012), in the variant for
/// servers of requests of Maurer, "Fail at Scale" (ACM Queue, 2015), and of folly's `Codel`: while
/// a queue is overloaded every call that waited too long is shed, and not one after another as
/// packets are, since nobody slows down for a request that is lost.
///
/// A pure machine for any queue: whoever takes a call out of it tells how long that waited. `now`
/// is the time since some origin; one that is earlier than another before it counts as that one.
///
/// Under overload the oldest first is the worst order, as each call is served just before it is too
/// late, or just after. A queue that can should then serve the newest first ("adaptive LIFO", in
/// Maurer's article): it asks [`is_overloaded`](Self::is_overloaded), [observes](Self::observe) the
/// wait of its *oldest* call, and asks with the own wait of each whether it is
/// [served](Self::serves).
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_resilience::Criticality;
/// use greenroom_resilience::shed::{Codel, CodelConfig};
///
/// let ms = Duration::from_millis;
/// let mut codel = Codel::new(CodelConfig::target(ms(5)).interval(ms(100)));
/// // Calls are taken out every 10 ms, and have waited 20 ms each.
/// let served = (0..=11).map(|call| codel.admit(ms(20), Criticality::Critical, ms(call * 10)));
/// let served: Vec<bool> = served.collect();
/// assert_eq!(served.iter().filter(|served| !**served).count(), 2, "after 100 ms");
/// ```
#[derive(Debug, Clone)]
pub struct Codel {
    config: CodelConfig,
    /// When the last call was taken out.
    last_dequeue_at: Option<Duration>,
    /// Since when every call had waited longer than the target.
    above_target_since: Option<Duration>,
    overloaded: bool,
}

impl Codel {
    /// The machine for a queue that is empty. The settings must have been
    /// [checked](QueueTime::check).
    #[must_use]
    pub fn new(config: CodelConfig) -> Self {
        debug_assert_eq!(config.validate(), Ok(()), "settings are checked first");
        Self {
            config,
            last_dequeue_at: None,
            above_target_since: None,
            overloaded: false,
        }
    }

    /// The machine by other settings, for the same queue: an overload ends by the new target.
    pub(super) fn reconfigured(&self, config: CodelConfig) -> Self {
        Self {
            config,
            ..self.clone()
        }
    }

    /// A call was taken out of the queue, oldest first, after so long a wait. Says whether to serve
    /// it.
    #[must_use = "a call that is not admitted is to be shed"]
    pub fn admit(&mut self, waited: Duration, criticality: Criticality, now: Duration) -> bool {
        self.observe(waited, now);
        self.should_serve(waited, criticality)
    }

    /// Takes note of how long the oldest call of the queue waited, when one is taken out.
    pub fn observe(&mut self, waited: Duration, now: Duration) {
        let last_dequeue_at = self.last_dequeue_at.replace(
            self.last_dequeue_at
                .map_or(now, |last_dequeue_at| last_dequeue_at.max(now)),
        );
        let now = self.last_dequeue_at.unwrap_or(now);
        let CodelConfig { target, interval } = self.config;
        // A call that came after the last one was taken out had none before it: the queue was
        // empty, however long the server was busy.
        let was_empty = last_dequeue_at
            .is_none_or(|last_dequeue_at| now.saturating_sub(waited) > last_dequeue_at);
        if was_empty || waited <= target {
            self.above_target_since = None;
        }
        // Half the target, since with what is shed the wait comes down to just the target.
        if was_empty || waited <= target / 2 {
            self.overloaded = false;
        }
        if waited > target {
            let since = *self.above_target_since.get_or_insert(now);
            self.overloaded |= now - since >= interval;
        }
    }

    /// Whether a call that waited so long is to be served, as of what was last observed.
    #[must_use]
    pub fn should_serve(&self, waited: Duration, criticality: Criticality) -> bool {
        !self.overloaded || waited <= self.config.max_delay(criticality)
    }

    /// Whether calls are being shed, as of what was last observed.
    #[must_use]
    pub fn is_overloaded(&self) -> bool {
        self.overloaded
    }
}
