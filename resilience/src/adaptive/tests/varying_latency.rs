//! Each algorithm against calls that arrive at random, and whose latencies vary.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use greenroom_support::effort;
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::*;
use crate::backoff::random_fraction;

const MEAN_LATENCY: Duration = Duration::from_millis(200);
const WARM_UP: Duration = Duration::from_secs(60);
const MEASURED: Duration = Duration::from_secs(120);

/// The number of calls that the service runs at once, on average or at most.
const CONCURRENCY: u32 = 40;

/// Distributions with a mean of 1.
#[derive(Debug, Clone, Copy)]
enum Shape {
    Constant,
    Exponential,
    /// With the index 1.5, and therefore no finite variance.
    Pareto,
    /// One call in twenty takes a hundred times as long as the others.
    Bimodal,
}

impl Shape {
    const ALL: [Self; 4] = [
        Self::Constant,
        Self::Exponential,
        Self::Pareto,
        Self::Bimodal,
    ];

    fn sample(self, rng: &mut ChaCha8Rng) -> f64 {
        let tail = 1.0 - random_fraction(rng);
        match self {
            Self::Constant => 1.0,
            Self::Exponential => -tail.ln(),
            Self::Pareto => tail.powf(-1.0 / 1.5) / 3.0,
            Self::Bimodal => (if tail < 0.05 { 100.0 } else { 1.0 }) / 5.95,
        }
    }
}

#[derive(Debug, Clone, Copy)]
struct Scenario {
    config: AdaptiveLimiterConfig,
    shape: Shape,
    seed: u64,
}

#[derive(Debug, Default)]
struct Counts {
    admitted: u32,
    rejected: u32,
    total_wait: Duration,
}

impl Scenario {
    fn all(configs: &[AdaptiveLimiterConfig]) -> Vec<Self> {
        let mut scenarios = Vec::new();
        for seed in effort::seeds(0..10) {
            for &config in configs {
                scenarios.extend(Shape::ALL.map(|shape| Self {
                    config,
                    shape,
                    seed,
                }));
            }
        }
        scenarios
    }

    /// Offers enough calls to keep `demand` of the service's `workers` busy.
    fn run(self, demand: u32, workers: u32) -> Counts {
        let mut rng = ChaCha8Rng::seed_from_u64(self.seed);
        let mut core = AdaptiveLimiterCore::new(self.config);
        let mut free_at = BinaryHeap::from(vec![Reverse(Duration::ZERO); workers as usize]);
        let mut in_flight = BTreeMap::<(Duration, Duration), AdaptivePermit>::new();
        let (mut now, mut counts) = (Duration::ZERO, Counts::default());

        while now < WARM_UP + MEASURED {
            let gap = (MEAN_LATENCY / demand).mul_f64(Shape::Exponential.sample(&mut rng));
            now += gap + Duration::from_nanos(1);
            if now < WARM_UP {
                counts = Counts::default();
            }

            while let Some(call) = in_flight.first_entry().filter(|call| call.key().0 <= now) {
                let ((end, _), permit) = call.remove_entry();
                core.record(permit, Classification::Success, end);
            }

            let Ok(permit) = core.try_acquire(now) else {
                counts.rejected += 1;
                continue;
            };

            let start = free_at.pop().expect("there are workers").0.max(now);
            let end = start + MEAN_LATENCY.mul_f64(self.shape.sample(&mut rng));
            free_at.push(Reverse(end));
            in_flight.insert((end, now), permit);
            counts.admitted += 1;
            counts.total_wait += start - now;
        }

        counts
    }
}

#[test]
fn service_with_capacity_gets_all_but_a_percent_of_the_calls() {
    let configs = [
        AdaptiveLimiterConfig::aimd(),
        AdaptiveLimiterConfig::vegas(),
        AdaptiveLimiterConfig::gradient2(),
    ];

    for scenario in Scenario::all(&configs) {
        let counts = scenario.run(CONCURRENCY, 1_000);
        assert!(
            counts.rejected * 99 < counts.admitted,
            "{scenario:?}: {counts:?}"
        );
    }
}

#[test]
fn overloaded_service_stays_busy_with_a_short_queue() {
    let configs = [
        AdaptiveLimiterConfig::vegas(),
        AdaptiveLimiterConfig::gradient2(),
    ];

    for scenario in Scenario::all(&configs) {
        let counts = scenario.run(3 * CONCURRENCY, CONCURRENCY);
        let capacity = f64::from(CONCURRENCY) * MEASURED.div_duration_f64(MEAN_LATENCY);
        assert!(
            f64::from(counts.admitted) > 0.8 * capacity,
            "{scenario:?}: {counts:?}"
        );

        // At the highest limit, a call would wait for four times the mean latency.
        let mean_wait = counts.total_wait / counts.admitted;
        assert!(mean_wait < MEAN_LATENCY, "{scenario:?}: {mean_wait:?}");
    }
}
