//! Property tests for valid and invalid [`Backoff`] values.

use std::time::Duration;

use proptest::prelude::*;
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::{Backoff, Jitter};
use crate::test_support::ms;

const JITTERS: [Jitter; 4] = [
    Jitter::None,
    Jitter::Full,
    Jitter::Equal,
    Jitter::Decorrelated,
];

fn any_duration() -> impl Strategy<Value = Duration> {
    prop_oneof![
        (0_u64..100_000).prop_map(Duration::from_millis),
        (any::<u64>(), 0_u32..1_000_000_000).prop_map(|(secs, nanos)| Duration::new(secs, nanos)),
        Just(Duration::ZERO),
        Just(Duration::MAX),
    ]
}

prop_compose! {
    /// Generates an arbitrary backoff, which may be invalid.
    fn any_backoff()(
        (a, b) in (any_duration(), any_duration()),
        schedule in 0..3,
        factor in prop::option::of(prop_oneof![0.5..4.0, any::<f64>()]),
        jitter in prop::sample::select(&JITTERS),
    ) -> Backoff {
        let backoff = match schedule {
            0 => Backoff::exponential(a..=b),
            1 => Backoff::fibonacci(a..=b),
            _ => Backoff::constant(a),
        };
        let backoff = backoff.jitter(jitter);
        match factor {
            Some(factor) => backoff.factor(factor),
            None => backoff,
        }
    }
}

proptest! {
    #[test]
    fn delay_is_within_jitter_bounds(
        backoff in any_backoff(),
        attempt in prop_oneof![0_u32..100, any::<u32>()],
        previous in prop::option::of(any_duration()),
        fraction in prop_oneof![0.0..1.0, any::<f64>()],
    ) {
        let delay = backoff.delay(attempt, previous, fraction);
        let ceiling = backoff.clone().jitter(Jitter::None).delay(attempt, None, 0.0);
        let floor = backoff.min.min(backoff.max);
        prop_assert!(delay <= backoff.max);
        prop_assert!(floor <= ceiling);
        match backoff.jitter {
            Jitter::None => prop_assert_eq!(delay, ceiling),
            Jitter::Full => prop_assert!(delay <= ceiling),
            Jitter::Equal => prop_assert!(ceiling / 2 <= delay && delay <= ceiling),
            Jitter::Decorrelated => {
                let previous = previous.unwrap_or(floor).max(floor);
                prop_assert!(floor <= delay && delay <= previous.saturating_mul(3));
            }
        }
    }

    #[test]
    fn delays_match_aws_jitter_formulas(
        (a, b) in (1_u64..10_000, 1_u64..100_000),
        attempt in 0_u32..20,
        previous_ms in 0_u64..100_000,
        fraction in 0.0..1.0,
        jitter in prop::sample::select(&JITTERS),
    ) {
        let (base, cap) = (a.min(b), a.max(b));
        let backoff = Backoff::exponential(ms(base)..=ms(cap)).jitter(jitter);
        let previous_ms = previous_ms.clamp(base, cap);

        let (base, cap, sleep) = (base as f64, cap as f64, previous_ms as f64);
        let between = |low: f64, high: f64| low + fraction * (high - low);
        let ceiling = cap.min(base * 2_f64.powf(f64::from(attempt)));
        let expected = match jitter {
            Jitter::None => ceiling,
            Jitter::Full => between(0.0, ceiling),
            Jitter::Equal => ceiling / 2.0 + between(0.0, ceiling / 2.0),
            Jitter::Decorrelated => cap.min(between(base, sleep * 3.0)),
        };
        let delay = backoff.delay(attempt, Some(ms(previous_ms)), fraction);
        let millis = delay.as_secs_f64() * 1e3;
        prop_assert!((millis - expected).abs() < 1e-5, "got {}, expected {}", millis, expected);
    }

    #[test]
    fn delays_without_jitter_are_monotonic(
        backoff in any_backoff(),
        first in prop_oneof![0_u32..200, any::<u32>()],
    ) {
        let backoff = backoff.jitter(Jitter::None);
        let delays: Vec<_> =
            (first..=u32::MAX).take(20).map(|n| backoff.delay(n, None, 0.0)).collect();
        prop_assert!(delays.is_sorted(), "{:?}", delays);
    }

    #[test]
    fn valid_backoff_grows_from_min_to_max(backoff in any_backoff()) {
        // With a smaller factor, growth may hit the step limit before reaching the maximum.
        let reaches_max = backoff.factor.is_none_or(|factor| factor > 1.01);
        if backoff.validate().is_ok() && reaches_max {
            let unjittered = backoff.clone().jitter(Jitter::None);
            prop_assert_eq!(unjittered.delay(0, None, 0.0), backoff.min);
            prop_assert_eq!(unjittered.delay(u32::MAX, None, 0.0), backoff.max);
        }
    }

    #[test]
    fn same_seed_gives_same_delays(backoff in any_backoff(), seed in any::<u64>()) {
        let run = || {
            let mut rng = ChaCha8Rng::seed_from_u64(seed);
            let mut previous = None;
            let next = |attempt| {
                let delay = backoff.delay_with_rng(attempt, previous, &mut rng);
                previous = Some(delay);
                delay
            };
            (0..10).map(next).collect::<Vec<_>>()
        };
        prop_assert_eq!(run(), run());
    }
}
