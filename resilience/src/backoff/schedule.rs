//! [`Schedule`]: how the delay ceiling grows with the attempt number.

use std::time::Duration;

/// The attempt number after which the ceiling stops growing.
///
/// This bounds the work needed to compute one delay. It is not reached in practice: growing from
/// one nanosecond to `Duration::MAX` takes 6,541 steps with a factor of 1.01, 94 with a factor of
/// 2, and 136 with the Fibonacci schedule.
const MAX_GROWTH_STEPS: u32 = 8_192;

/// The growth function of a backoff. `Backoff` stores the minimum and maximum delays.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Schedule {
    /// The delay before jitter is the minimum delay for every attempt.
    Constant,
    /// The delay before jitter grows exponentially: `min × factor^attempt`.
    Exponential,
    /// The delay before jitter follows the Fibonacci sequence: `min × 1, 1, 2, 3, 5, ..`.
    Fibonacci,
}

impl Schedule {
    /// Returns the maximum delay for the zero-based `attempt`. The result is `min` for attempt 0,
    /// never decreases and never exceeds `max`.
    ///
    /// `min` must not exceed `max`; `factor` must be finite and at least 1.
    pub(super) fn ceiling(
        self,
        min: Duration,
        max: Duration,
        factor: f64,
        attempt: u32,
    ) -> Duration {
        debug_assert!(min <= max, "range {min:?}..={max:?} is inverted");
        debug_assert!(
            factor >= 1.0 && factor.is_finite(),
            "factor must be finite and at least 1, but is {factor}"
        );

        let steps = attempt.min(MAX_GROWTH_STEPS);
        match self {
            Self::Constant => min,
            Self::Exponential => exponential(min, max, factor, steps),
            Self::Fibonacci => fibonacci(min, max, steps),
        }
    }
}

/// Returns `min × factor^steps`, capped at `max`.
///
/// Uses repeated multiplication instead of `powi`. Multiplying by at least 1 never rounds to a
/// smaller value, so the ceilings are monotonic. `powi` can also differ between platforms, which
/// would make seeded runs irreproducible.
fn exponential(min: Duration, max: Duration, factor: f64, steps: u32) -> Duration {
    let start = min.as_secs_f64();
    let limit = max.as_secs_f64();
    let mut ceiling = start;
    for _ in 0..steps {
        let next = ceiling * factor;
        if next >= limit {
            return max;
        }

        if next == ceiling {
            break; // The factor is 1 or the minimum is zero.
        }
        ceiling = next;
    }

    if ceiling == start {
        return min; // Avoids the rounding error of converting back from `f64`.
    }

    // The conversions round, so clamp the result to keep it within the range.
    Duration::try_from_secs_f64(ceiling).map_or(max, |ceiling| ceiling.clamp(min, max))
}

fn fibonacci(min: Duration, max: Duration, steps: u32) -> Duration {
    let mut ceiling = min;
    let mut next = min;
    for _ in 0..steps {
        if ceiling >= max || next.is_zero() {
            break;
        }

        let sum = ceiling.saturating_add(next);
        ceiling = next;
        next = sum;
    }

    ceiling.min(max)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SCHEDULES: [Schedule; 3] = [
        Schedule::Constant,
        Schedule::Exponential,
        Schedule::Fibonacci,
    ];

    fn ceilings_ms(schedule: Schedule, factor: f64, attempts: u32) -> Vec<u128> {
        let min = Duration::from_millis(50);
        let max = Duration::from_secs(1);
        (0..attempts)
            .map(|n| schedule.ceiling(min, max, factor, n).as_millis())
            .collect()
    }

    /// Reference implementation in integer arithmetic: multiplies, then caps at `max`.
    fn naive_power(min: u64, max: u64, factor: u32, attempt: u32) -> u128 {
        let power = u128::from(factor).saturating_pow(attempt);
        u128::from(min).saturating_mul(power).min(u128::from(max))
    }

    fn naive_fibonacci(n: u32) -> u128 {
        if n < 2 {
            1
        } else {
            naive_fibonacci(n - 1) + naive_fibonacci(n - 2)
        }
    }

    #[test]
    fn exponential_multiplies_until_the_maximum() {
        assert_eq!(
            ceilings_ms(Schedule::Exponential, 2.0, 7),
            [50, 100, 200, 400, 800, 1000, 1000]
        );
        assert_eq!(
            ceilings_ms(Schedule::Exponential, 1.5, 4),
            [50, 75, 112, 168]
        );
    }

    #[test]
    fn fibonacci_grows_until_the_maximum() {
        let expected = [50, 50, 100, 150, 250, 400, 650, 1000, 1000];
        assert_eq!(ceilings_ms(Schedule::Fibonacci, 2.0, 9), expected);
    }

    #[test]
    fn constant_schedule_does_not_grow() {
        assert_eq!(ceilings_ms(Schedule::Constant, 2.0, 3), [50, 50, 50]);
    }

    #[test]
    fn max_attempt_number_reaches_max_duration() {
        let min = Duration::from_nanos(1);
        for factor in [1.01, 2.0, f64::MAX] {
            let ceiling = Schedule::Exponential.ceiling(min, Duration::MAX, factor, u32::MAX);
            assert_eq!(ceiling, Duration::MAX, "factor {factor}");
        }

        let ceiling = Schedule::Fibonacci.ceiling(min, Duration::MAX, 2.0, u32::MAX);
        assert_eq!(ceiling, Duration::MAX);
    }

    #[test]
    fn tiny_factor_stops_growing_after_max_steps() {
        let factor = 1.0 + f64::EPSILON;
        let min = Duration::from_secs(1);
        let max = Duration::MAX;
        let last = Schedule::Exponential.ceiling(min, max, factor, u32::MAX);
        assert_eq!(
            last,
            Schedule::Exponential.ceiling(min, max, factor, MAX_GROWTH_STEPS)
        );
    }

    #[test]
    fn zero_minimum_never_grows() {
        for schedule in SCHEDULES {
            let ceiling = schedule.ceiling(Duration::ZERO, Duration::MAX, f64::MAX, u32::MAX);
            assert_eq!(ceiling, Duration::ZERO, "{schedule:?}");
        }
    }

    prop_compose! {
        fn range()(
            a in (any::<u64>(), 0_u32..1_000_000_000),
            b in (any::<u64>(), 0_u32..1_000_000_000),
            shift in 0_u32..64,
        ) -> (Duration, Duration) {
            // The shift makes short durations as likely as long ones.
            let (a, b) = (Duration::new(a.0 >> shift, a.1), Duration::new(b.0, b.1));
            (a.min(b), a.max(b))
        }
    }

    proptest! {
        #[test]
        fn exponential_agrees_with_integer_arithmetic(
            min in 0_u64..1 << 40,
            max in 0_u64..1 << 50,
            factor in 1_u32..6,
            attempt in 0_u32..80,
        ) {
            let (min, max) = (min.min(max), min.max(max));
            let ceiling = Schedule::Exponential.ceiling(
                Duration::from_nanos(min),
                Duration::from_nanos(max),
                f64::from(factor),
                attempt,
            );
            prop_assert_eq!(ceiling.as_nanos(), naive_power(min, max, factor, attempt));
        }

        #[test]
        fn fibonacci_agrees_with_its_definition(
            min in 1_u64..1 << 40,
            max in 0_u64..1 << 60,
            attempt in 0_u32..20,
        ) {
            let (min, max) = (min.min(max), min.max(max));
            let naive = (u128::from(min) * naive_fibonacci(attempt)).min(u128::from(max));
            let (min, max) = (Duration::from_nanos(min), Duration::from_nanos(max));
            let ceiling = Schedule::Fibonacci.ceiling(min, max, 2.0, attempt);
            prop_assert_eq!(ceiling.as_nanos(), naive);
        }

        #[test]
        fn ceilings_are_monotonic_from_min_to_max(
            (min, max) in range(),
            factor in prop_oneof![1.0..1.000_001, 1.0..4.0, Just(f64::MAX)],
            schedule in prop::sample::select(&SCHEDULES),
            first in prop_oneof![0_u32..200, any::<u32>()],
        ) {
            prop_assert_eq!(schedule.ceiling(min, max, factor, 0), min);
            let mut previous = min;
            for attempt in (first..=u32::MAX).take(20) {
                let ceiling = schedule.ceiling(min, max, factor, attempt);
                prop_assert!(previous <= ceiling && ceiling <= max, "{:?} at {}", ceiling, attempt);
                previous = ceiling;
            }
        }
    }
}
