//! [`LoadShedder`]: the machines behind a lock, on tokio's clock.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;
use thiserror::Error;

use super::codel::Codel;
use super::config::{LoadShedderConfig, UtilizationSignal};
use super::criticality::Criticality;
use super::error::LoadShedderConfigError;
use super::watermarks::Watermarks;
use crate::clock::{CachedNow, Clock};
use crate::sync::{AtomicUsize, Mutex, lock_with_backoff};

/// Why a call was shed. It was not begun: its outcome is [`Refused`](crate::Outcome::Refused).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ShedReason {
    /// It waited too long in a queue that is overloaded.
    #[error("the {criticality} call waited {waited:?} in an overloaded queue")]
    QueueDelay {
        /// Its class.
        criticality: Criticality,
        /// How long it waited.
        waited: Duration,
    },
    /// Too much of what there is was in use for a call of its class.
    #[error("the {criticality} call was shed at a utilization of {percent} %")]
    Utilization {
        /// Its class.
        criticality: Criticality,
        /// The utilization, in percent, rounded down.
        percent: u32,
    },
}

/// Sheds the calls of any number of callers. Nothing is allocated after it is made.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_resilience::{Criticality, LoadShedderConfig};
/// use greenroom_resilience::shed::LoadShedder;
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), greenroom_resilience::shed::LoadShedderConfigError> {
/// let shedder = LoadShedder::new(&LoadShedderConfig::in_flight(10), 7)?;
/// for _ in 0..8 {
///     shedder.try_acquire(Criticality::Critical, Duration::ZERO).expect("there is room");
/// }
/// let shed = shedder.try_acquire(Criticality::Sheddable, Duration::ZERO);
/// assert!(shed.is_err(), "at 80 %");
/// shedder.try_acquire(Criticality::CriticalPlus, Duration::ZERO).expect("kept for it");
/// shedder.release();
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct LoadShedder(Strategy);

#[derive(Debug)]
enum Strategy {
    QueueDelay(Clock, Mutex<Codel>),
    InFlight {
        limit: usize,
        in_flight: Arc<AtomicUsize>,
        sampler: WatermarkSampler,
    },
    Signal(UtilizationSignal, WatermarkSampler),
}

#[derive(Debug)]
struct WatermarkSampler {
    watermarks: Watermarks,
    rng: Mutex<ChaCha8Rng>,
}

impl LoadShedder {
    /// A shedder that has seen no call. `seed` decides what is drawn between marks.
    ///
    /// # Errors
    ///
    /// What [`LoadShed::check`] finds.
    pub fn new(config: &LoadShedderConfig, seed: u64) -> Result<Self, LoadShedderConfigError> {
        config.validate()?;
        let sampler = |watermarks: &Watermarks| WatermarkSampler {
            watermarks: *watermarks,
            rng: Mutex::new(ChaCha8Rng::seed_from_u64(seed)),
        };
        Ok(Self(match config {
            LoadShedderConfig::QueueDelay(config) => {
                Strategy::QueueDelay(Clock::new(), Mutex::new(Codel::new(*config)))
            }
            LoadShedderConfig::InFlight(limit, watermarks) => Strategy::InFlight {
                limit: *limit,
                in_flight: Arc::default(),
                sampler: sampler(watermarks),
            },
            LoadShedderConfig::Signal(signal, watermarks) => {
                Strategy::Signal(signal.clone(), sampler(watermarks))
            }
        }))
    }

    /// The same by other settings: what is overloaded stays so, and calls under way count. One that
    /// goes by something else begins anew.
    pub(crate) fn reconfigured(
        &self,
        config: &LoadShedderConfig,
        seed: u64,
    ) -> Result<Self, LoadShedderConfigError> {
        let mut other = Self::new(config, seed)?;
        match (&self.0, &mut other.0, config) {
            (
                Strategy::QueueDelay(clock, codel),
                Strategy::QueueDelay(other_clock, other),
                LoadShedderConfig::QueueDelay(config),
            ) => {
                *other_clock = *clock;
                *other.get_mut() = lock_with_backoff(codel).reconfigured(*config);
            }
            (
                Strategy::InFlight {
                    in_flight: inside, ..
                },
                Strategy::InFlight {
                    in_flight: other, ..
                },
                _,
            ) => {
                *other = Arc::clone(inside);
            }
            _ => {}
        }
        Ok(other)
    }

    /// Asks whether a call is to be served that waited so long in a queue. Whoever was let in
    /// [leaves](Self::leave).
    ///
    /// # Errors
    ///
    /// [`Shed`], where it is not.
    #[inline]
    pub fn try_acquire(
        &self,
        criticality: Criticality,
        waited: Duration,
    ) -> Result<(), ShedReason> {
        self.try_acquire_at(criticality, waited, &mut CachedNow::default())
    }

    #[inline(never)]
    pub(crate) fn try_acquire_at(
        &self,
        criticality: Criticality,
        waited: Duration,
        now: &mut CachedNow,
    ) -> Result<(), ShedReason> {
        match &self.0 {
            Strategy::QueueDelay(clock, codel) => {
                let now = now.since_origin(clock);
                if lock_with_backoff(codel).admit(waited, criticality, now) {
                    return Ok(());
                }
                Err(ShedReason::QueueDelay {
                    criticality,
                    waited,
                })
            }
            Strategy::InFlight {
                limit,
                in_flight: inside,
                sampler: draw,
            } => {
                let current = inside.load(Ordering::Relaxed);
                let utilization = current as f64 / *limit as f64;
                draw.admit(criticality, utilization)?;
                // Whatever the marks say, and however many come at once, no more than the limit.
                let increment = |in_flight| (in_flight < *limit).then_some(in_flight + 1);
                let acquired = inside.fetch_update(Ordering::Relaxed, Ordering::Relaxed, increment);
                acquired
                    .map(drop)
                    .map_err(|_| utilization_reason(criticality, 1.0))
            }
            Strategy::Signal(signal, sampler) => sampler.admit(criticality, signal.read()),
        }
    }

    /// How much of what there is is in use, from 0 to 1, as it decides by it. By queue time it is 1
    /// while the queue is overloaded, and 0 otherwise.
    #[must_use]
    pub fn utilization(&self) -> f64 {
        match &self.0 {
            Strategy::QueueDelay(_, codel) => {
                f64::from(u8::from(lock_with_backoff(codel).is_overloaded()))
            }
            Strategy::InFlight {
                limit,
                in_flight: inside,
                ..
            } => inside.load(Ordering::Relaxed) as f64 / *limit as f64,
            Strategy::Signal(signal, _) => signal.read(),
        }
    }

    /// A call that was let in has ended, or was dropped.
    #[inline]
    pub fn release(&self) {
        if let Strategy::InFlight {
            in_flight: inside, ..
        } = &self.0
        {
            let before = inside.fetch_sub(1, Ordering::Relaxed);
            debug_assert!(before > 0, "more left than came");
        }
    }
}

impl WatermarkSampler {
    #[inline]
    fn admit(&self, criticality: Criticality, utilization: f64) -> Result<(), ShedReason> {
        // Far from the marks, where most calls are, no lock is taken.
        let probability = self.watermarks.shed_probability(criticality, utilization);
        let admitted = probability == 0.0
            || probability < 1.0
                && self.watermarks.admit(
                    criticality,
                    utilization,
                    &mut *lock_with_backoff(&self.rng),
                );
        match admitted {
            true => Ok(()),
            false => Err(utilization_reason(criticality, utilization)),
        }
    }
}

fn utilization_reason(criticality: Criticality, utilization: f64) -> ShedReason {
    ShedReason::Utilization {
        criticality,
        percent: (utilization * 100.0) as u32,
    }
}
