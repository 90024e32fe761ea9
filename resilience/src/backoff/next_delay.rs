//! [`Backoff`]: computes the delay before the next attempt.

use std::ops::RangeInclusive;
use std::time::Duration;

use rand_core::Rng;

use super::jitter::{Jitter, clamp_fraction, random_fraction, scale};
use super::schedule::Schedule;
use crate::config_error::ConfigError;

/// The default growth factor of an exponential backoff.
const DEFAULT_FACTOR: f64 = 2.0;

/// A backoff strategy: a schedule, a range of delays and a [`Jitter`].
///
/// A backoff is stateless, so any number of callers can share one. [`delay`](Self::delay) is a pure
/// function of the attempt number, the previous delay and a random fraction.
///
/// The schedule assigns each attempt a *ceiling*, which starts at the minimum of the range, never
/// decreases and never exceeds the maximum. The jitter selects a delay at or below the ceiling,
/// except for decorrelated jitter, which ignores the ceiling.
///
/// The constructors never fail. Call [`validate`](Self::validate) on a backoff built from user
/// input. [`delay`](Self::delay) describes how an invalid backoff behaves.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_resilience::{Backoff, Jitter};
///
/// let backoff = Backoff::exponential(Duration::from_millis(50)..=Duration::from_secs(1))
///     .jitter(Jitter::None);
/// backoff.validate()?;
///
/// let delays: Vec<u128> = (0..6).map(|n| backoff.delay(n, None, 0.0).as_millis()).collect();
/// assert_eq!(delays, [50, 100, 200, 400, 800, 1000]);
/// # Ok::<(), greenroom_resilience::ConfigError>(())
/// ```
#[derive(Debug, Clone, PartialEq)]
#[doc(alias = "IntervalFunction")]
#[doc(alias = "DelayBackoffType")]
pub struct Backoff {
    pub(super) schedule: Schedule,
    pub(super) min: Duration,
    pub(super) max: Duration,
    /// The multiplier per attempt of an exponential backoff. `None` until set, so that `validate`
    /// can detect one that has no effect.
    pub(super) factor: Option<f64>,
    pub(super) jitter: Jitter,
}

impl Backoff {
    /// Creates an exponential backoff with the ceilings `min`, `min × factor`, `min × factor²` and
    /// so on, where `range` is `min..=max`.
    ///
    /// The [`factor`](Self::factor) defaults to 2 and the jitter to [`Jitter::Full`]. The ceiling
    /// stops growing at `max` or after 8,192 attempts; the second limit matters only for a factor
    /// below 1.01.
    #[must_use]
    pub const fn exponential(range: RangeInclusive<Duration>) -> Self {
        Self::new(Schedule::Exponential, *range.start(), *range.end())
    }

    /// Creates a backoff whose ceiling is `delay` for every attempt.
    ///
    /// The jitter defaults to [`Jitter::Full`], so the actual delays are between zero and `delay`.
    /// Set [`Jitter::None`] to wait exactly `delay`. A `delay` of zero is valid and retries
    /// immediately.
    #[must_use]
    pub const fn constant(delay: Duration) -> Self {
        Self::new(Schedule::Constant, delay, delay)
    }

    /// Creates a Fibonacci backoff with the ceilings `min` times 1, 1, 2, 3, 5 and so on up to
    /// `max`, where `range` is `min..=max`. The ceiling grows by a factor of about 1.6 per attempt.
    ///
    /// The jitter defaults to [`Jitter::Full`].
    #[must_use]
    pub const fn fibonacci(range: RangeInclusive<Duration>) -> Self {
        Self::new(Schedule::Fibonacci, *range.start(), *range.end())
    }

    const fn new(schedule: Schedule, min: Duration, max: Duration) -> Self {
        Self {
            schedule,
            min,
            max,
            factor: None,
            jitter: Jitter::Full,
        }
    }

    /// Sets the multiplier that an exponential backoff applies after each attempt. `factor` must be
    /// finite and at least 1. Default: 2.
    ///
    /// [`validate`](Self::validate) rejects a factor combined with another schedule or with
    /// [`Jitter::Decorrelated`], because it would have no effect.
    #[must_use]
    pub const fn factor(mut self, factor: f64) -> Self {
        self.factor = Some(factor);
        self
    }

    /// Sets how delays are randomized. Default: [`Jitter::Full`], because callers usually fail at
    /// the same time.
    #[must_use]
    pub const fn jitter(mut self, jitter: Jitter) -> Self {
        self.jitter = jitter;
        self
    }

    /// Returns the delay before the next attempt, after attempt number `attempt` has failed.
    /// Attempts are numbered from 0, so `delay(0, ..)` is the delay before the first retry.
    ///
    /// - `previous` is the delay returned for the previous attempt, or `None` for the first. Only
    ///   [`Jitter::Decorrelated`] uses it, in place of `attempt`. It is clamped to the range, and
    ///   `None` is treated as the minimum.
    /// - `jitter` is a random fraction, uniform in `[0, 1)`. [`Jitter::None`] ignores it.
    ///
    /// The result never exceeds the maximum of the range. It is at least the minimum with
    /// [`Jitter::None`] and [`Jitter::Decorrelated`], at least half the ceiling with
    /// [`Jitter::Equal`], and may be zero with [`Jitter::Full`]. Without jitter it never decreases
    /// from one attempt to the next. It is accurate to one nanosecond for delays of up to about ten
    /// days.
    ///
    /// This method never panics or overflows, even if [`validate`](Self::validate) would reject the
    /// backoff. An inverted range is reduced to its end value. A factor that is below 1 or NaN is
    /// treated as 1, and an infinite factor as `f64::MAX`. `jitter` is clamped to `[0, 1]`, and NaN
    /// is treated as 1, because a delay that is too long is safer than one that is too short.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use greenroom_resilience::{Backoff, Jitter};
    ///
    /// let secs = Duration::from_secs;
    /// let full = Backoff::exponential(secs(1)..=secs(60));
    /// assert_eq!(full.delay(3, None, 0.25), secs(2)); // 0.25 × 8 s
    ///
    /// let equal = full.clone().jitter(Jitter::Equal);
    /// assert_eq!(equal.delay(3, None, 0.25), secs(5)); // 4 s + 0.25 × 4 s
    ///
    /// let decorrelated = full.jitter(Jitter::Decorrelated);
    /// // 1 s + 0.25 × (9 s - 1 s)
    /// assert_eq!(decorrelated.delay(3, Some(secs(3)), 0.25), secs(3));
    /// ```
    #[must_use]
    pub fn delay(&self, attempt: u32, previous: Option<Duration>, jitter: f64) -> Duration {
        let fraction = clamp_fraction(jitter);
        match self.jitter {
            Jitter::None => self.ceiling(attempt),
            Jitter::Full => scale(self.ceiling(attempt), fraction),
            Jitter::Equal => {
                let ceiling = self.ceiling(attempt);
                let half = ceiling / 2;
                half + scale(ceiling - half, fraction)
            }
            Jitter::Decorrelated => {
                let min = self.min_delay();
                let previous = previous.map_or(min, |previous| previous.clamp(min, self.max));
                let spread = previous.saturating_mul(3) - min;
                // Cap after sampling, as the AWS article does. During a sustained outage most
                // delays then equal `max`, which keeps the load low.
                (min + scale(spread, fraction)).min(self.max)
            }
        }
    }

    /// Returns the backoff's minimum delay, capped at its maximum in case the bounds are inverted.
    fn min_delay(&self) -> Duration {
        self.min.min(self.max)
    }

    fn ceiling(&self, attempt: u32) -> Duration {
        let factor = self.factor.unwrap_or(DEFAULT_FACTOR);

        // NaN fails the comparison and takes the `else` branch.
        let factor = if factor >= 1.0 {
            factor.min(f64::MAX)
        } else {
            1.0
        };

        self.schedule
            .ceiling(self.min_delay(), self.max, factor, attempt)
    }
}

impl Backoff {
    /// Returns the same as [`delay`](Backoff::delay), sampling the random fraction from `rng`.
    ///
    /// Consumes one `u64` from `rng`, or none with [`Jitter::None`]. The same seed produces the
    /// same delays on every platform.
    #[must_use]
    #[doc(hidden)]
    pub fn delay_with_rng(
        &self,
        attempt: u32,
        previous: Option<Duration>,
        rng: &mut (impl Rng + ?Sized),
    ) -> Duration {
        let fraction = match self.jitter {
            Jitter::None => 0.0,
            Jitter::Full | Jitter::Equal | Jitter::Decorrelated => random_fraction(rng),
        };
        self.delay(attempt, previous, fraction)
    }
}

impl Backoff {
    /// Checks that this backoff is valid. Call it on a backoff built from user input.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] if the range is inverted, an exponential or Fibonacci schedule
    /// starts at zero, the [`factor`](Self::factor) is invalid or has no effect, or decorrelated
    /// jitter has equal bounds.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let Self {
            schedule,
            min,
            max,
            factor,
            jitter,
        } = *self;

        if min > max {
            return Err(ConfigError::new(
                "max",
                &format!("the backoff's minimum {min:?} exceeds its maximum {max:?}"),
            ));
        }

        if min.is_zero() && schedule != Schedule::Constant {
            return Err(ConfigError::new(
                "min",
                "must be greater than zero for an exponential or Fibonacci backoff",
            ));
        }

        if let Some(factor) = factor {
            if !(factor >= 1.0 && factor.is_finite()) {
                return Err(ConfigError::new(
                    "factor",
                    &format!("must be finite and at least 1, but is {factor}"),
                ));
            }

            if schedule != Schedule::Exponential || jitter == Jitter::Decorrelated {
                return Err(ConfigError::new(
                    "factor",
                    "applies only to an exponential backoff without decorrelated jitter",
                ));
            }
        }

        if jitter == Jitter::Decorrelated && min == max {
            return Err(ConfigError::new(
                "jitter",
                &format!(
                    "decorrelated jitter requires a minimum below the maximum, but both are \
                     {min:?}"
                ),
            ));
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha8Rng;
    use rand_core::SeedableRng;

    use super::*;
    use crate::test_support::ms;

    fn exponential() -> Backoff {
        Backoff::exponential(ms(50)..=ms(1000))
    }

    #[test]
    fn defaults_are_a_factor_of_two_and_full_jitter() {
        assert_eq!(exponential().jitter, Jitter::Full);
        assert_eq!(Backoff::constant(ms(1)).jitter, Jitter::Full);
        assert_eq!(Backoff::fibonacci(ms(1)..=ms(2)).jitter, Jitter::Full);
        assert_eq!(exponential().jitter, Jitter::default());

        let implied = exponential();
        let explicit = exponential().factor(2.0);
        assert_eq!(implied.delay(3, None, 0.5), explicit.delay(3, None, 0.5));
        assert_eq!(implied.delay(3, None, 0.5), ms(200));
    }

    #[test]
    fn each_constructor_has_its_own_schedule() {
        let third_delay = |backoff: Backoff| backoff.jitter(Jitter::None).delay(3, None, 0.0);
        assert_eq!(third_delay(exponential()), ms(400));
        assert_eq!(third_delay(exponential().factor(3.0)), ms(1000));
        assert_eq!(third_delay(Backoff::fibonacci(ms(50)..=ms(1000))), ms(150));
        assert_eq!(third_delay(Backoff::constant(ms(50))), ms(50));
    }

    #[test]
    fn equal_jitter_keeps_half_of_the_ceiling_and_spreads_the_rest() {
        let backoff = exponential().jitter(Jitter::Equal);
        assert_eq!(backoff.delay(2, None, 0.0), ms(100));
        assert_eq!(backoff.delay(2, None, 0.5), ms(150));
        assert_eq!(backoff.delay(2, None, 1.0), ms(200));
    }

    #[test]
    fn equal_jitter_can_reach_odd_nanosecond_ceiling() {
        let backoff = Backoff::constant(Duration::from_nanos(3)).jitter(Jitter::Equal);
        assert_eq!(backoff.delay(0, None, 1.0), Duration::from_nanos(3));
    }

    #[test]
    fn decorrelated_jitter_ranges_from_min_to_three_times_previous() {
        let backoff = exponential().jitter(Jitter::Decorrelated);
        assert_eq!(backoff.delay(0, None, 0.0), ms(50));
        assert_eq!(backoff.delay(0, None, 1.0), ms(150));
        assert_eq!(backoff.delay(9, Some(ms(150)), 0.5), ms(250));
        assert_eq!(backoff.delay(9, Some(ms(900)), 0.0), ms(50));
    }

    #[test]
    fn decorrelated_jitter_is_capped_after_the_draw() {
        let backoff = exponential().jitter(Jitter::Decorrelated);
        // 50 + 0.5 × (2700 - 50) = 1375 ms. Capping before sampling would give 525 ms.
        assert_eq!(backoff.delay(0, Some(ms(900)), 0.5), ms(1000));
    }

    #[test]
    fn decorrelated_jitter_clamps_previous_delay_to_range() {
        let backoff = exponential().jitter(Jitter::Decorrelated);
        assert_eq!(backoff.delay(0, Some(Duration::ZERO), 1.0), ms(150));
        let above = Some(Duration::MAX);
        let end = Some(ms(1000));
        assert_eq!(backoff.delay(0, above, 0.1), backoff.delay(0, end, 0.1));
    }

    #[test]
    fn random_fraction_is_clamped_and_nan_gives_longest_delay() {
        let backoff = exponential();
        assert_eq!(backoff.delay(1, None, -1.0), Duration::ZERO);
        assert_eq!(backoff.delay(1, None, 2.0), ms(100));
        assert_eq!(backoff.delay(1, None, f64::NAN), ms(100));
    }

    #[test]
    fn invalid_backoff_is_clamped_as_documented() {
        let inverted = Backoff::exponential(ms(1000)..=ms(50)).jitter(Jitter::None);
        assert_eq!(inverted.delay(4, None, 0.0), ms(50));

        let plain = exponential().jitter(Jitter::None);
        for factor in [f64::NAN, 0.5, -2.0, f64::NEG_INFINITY] {
            assert_eq!(
                plain.clone().factor(factor).delay(4, None, 0.0),
                ms(50),
                "factor {factor}"
            );
        }

        assert_eq!(plain.factor(f64::INFINITY).delay(1, None, 0.0), ms(1000));
    }

    #[test]
    fn jitter_consumes_one_u64_from_rng_unless_none() {
        for jitter in [
            Jitter::None,
            Jitter::Full,
            Jitter::Equal,
            Jitter::Decorrelated,
        ] {
            let mut rng = ChaCha8Rng::seed_from_u64(3);
            let _ = exponential()
                .jitter(jitter)
                .delay_with_rng(0, None, &mut rng);

            let mut expected = ChaCha8Rng::seed_from_u64(3);
            if jitter != Jitter::None {
                expected.next_u64();
            }

            assert_eq!(rng.next_u64(), expected.next_u64(), "{jitter:?}");
        }
    }

    #[test]
    fn full_jitter_is_uniformly_distributed() {
        let mut rng = ChaCha8Rng::seed_from_u64(11);
        let backoff = Backoff::constant(ms(1000));
        let mut buckets = [0_u32; 10];
        for _ in 0..10_000 {
            let delay = backoff.delay_with_rng(0, None, &mut rng);
            buckets[usize::try_from(delay.as_millis() / 100).unwrap()] += 1;
        }

        // The seed is fixed. A tolerance of four standard deviations (30 each) lets the test pass
        // with a different generator.
        assert!(
            buckets.iter().all(|count| (880..1120).contains(count)),
            "{buckets:?}"
        );
    }

    #[test]
    fn validate_accepts_valid_backoffs() {
        let valid = [
            exponential(),
            exponential().factor(1.0),
            exponential().factor(1.5).jitter(Jitter::Equal),
            exponential().jitter(Jitter::Decorrelated),
            Backoff::exponential(ms(50)..=ms(50)),
            Backoff::fibonacci(ms(50)..=ms(1000)).jitter(Jitter::Decorrelated),
            Backoff::constant(ms(50)).jitter(Jitter::None),
            Backoff::constant(Duration::ZERO),
        ];

        for backoff in valid {
            assert_eq!(backoff.validate(), Ok(()), "{backoff:?}");
        }
    }

    #[test]
    fn validate_rejects_inverted_range() {
        let min = ms(2);
        let max = ms(1);
        assert_eq!(
            Backoff::exponential(min..=max)
                .validate()
                .unwrap_err()
                .key(),
            "max"
        );
        assert_eq!(
            Backoff::fibonacci(min..=max).validate().unwrap_err().key(),
            "max"
        );
    }

    #[test]
    fn validate_rejects_zero_minimum() {
        let range = Duration::ZERO..=ms(1);
        assert_eq!(
            Backoff::exponential(range.clone())
                .validate()
                .unwrap_err()
                .key(),
            "min"
        );
        assert_eq!(
            Backoff::fibonacci(range).validate().unwrap_err().key(),
            "min"
        );
    }

    #[test]
    fn validate_rejects_factor_below_one_or_not_finite() {
        for factor in [0.999, 0.0, -2.0, f64::INFINITY, f64::NEG_INFINITY, f64::NAN] {
            let result = exponential().factor(factor).validate();
            assert_eq!(result.unwrap_err().key(), "factor", "factor {factor}");
        }
    }

    #[test]
    fn validate_rejects_unused_factor() {
        let range = ms(1)..=ms(9);
        for backoff in [
            Backoff::constant(ms(1)).factor(3.0),
            Backoff::fibonacci(range.clone()).factor(3.0),
            Backoff::exponential(range)
                .factor(3.0)
                .jitter(Jitter::Decorrelated),
        ] {
            assert_eq!(
                backoff.validate().unwrap_err().key(),
                "factor",
                "{backoff:?}"
            );
        }
    }

    #[test]
    fn validate_rejects_decorrelated_jitter_with_empty_range() {
        assert_eq!(
            Backoff::constant(ms(5))
                .jitter(Jitter::Decorrelated)
                .validate()
                .unwrap_err()
                .key(),
            "jitter"
        );

        let single = Backoff::exponential(ms(5)..=ms(5)).jitter(Jitter::Decorrelated);
        assert_eq!(single.validate().unwrap_err().key(), "jitter");
    }

    #[test]
    fn error_messages_include_values() {
        let error = Backoff::exponential(ms(2)..=ms(1)).validate().unwrap_err();
        let expected = "the backoff's minimum 2ms exceeds its maximum 1ms";
        assert_eq!(error.reason(), expected);
    }
}
