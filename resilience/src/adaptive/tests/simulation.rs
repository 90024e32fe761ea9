//! Simulations of each algorithm against a service with a fixed worker pool and a queue.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::*;
use crate::backoff::random_fraction;

/// A service whose workers share one queue, and callers that send as many calls as the limit
/// allows.
struct Simulation {
    core: AdaptiveLimiterCore,
    /// The time at which each worker becomes free.
    workers: BinaryHeap<Reverse<Duration>>,
    /// Mean time to process a call, excluding queueing.
    service_time: Duration,
    /// Calls in flight, ordered by completion time.
    in_flight: BTreeMap<(Duration, u64), (AdaptivePermit, Duration)>,
    next_id: u64,
    /// The concurrency that the callers would reach without a limit.
    demand: usize,
    now: Duration,
    rng: ChaCha8Rng,
}

/// The statistics of one call to `Simulation::run`.
#[derive(Debug)]
struct RunStats {
    /// Mean limit, sampled at each completion.
    limit: f64,
    /// Mean latency in seconds.
    latency: f64,
    throughput: f64,
}

impl Simulation {
    fn new(config: AdaptiveLimiterConfig, workers: usize, service_time: Duration) -> Self {
        Self {
            core: AdaptiveLimiterCore::new(config),
            workers: std::iter::repeat_n(Reverse(ms(0)), workers).collect(),
            service_time,
            in_flight: BTreeMap::new(),
            next_id: 0,
            demand: usize::MAX,
            now: ms(0),
            rng: ChaCha8Rng::seed_from_u64(3),
        }
    }

    fn start_calls(&mut self) {
        while self.in_flight.len() < self.demand
            && let Ok(permit) = self.core.try_acquire(self.now)
        {
            let Reverse(free_at) = self.workers.pop().expect("there are workers");
            // Uniform between 0.5 and 1.5 times the mean.
            let service_time = self
                .service_time
                .mul_f64(0.5 + random_fraction(&mut self.rng));
            let end = free_at.max(self.now) + service_time;
            self.workers.push(Reverse(end));
            self.next_id += 1;
            self.in_flight
                .insert((end, self.next_id), (permit, self.now));
        }
    }

    fn run(&mut self, duration: Duration) -> RunStats {
        let run_end = self.now + duration;
        let mut limit_sum = 0.0;
        let mut latency_sum = 0.0;
        let mut calls = 0.0;
        self.start_calls();

        while let Some(next) = self.in_flight.first_entry()
            && next.key().0 < run_end
        {
            let ((end, _), (permit, started_at)) = next.remove_entry();
            self.now = end;
            self.core.record(permit, Classification::Success, end);
            assert_eq!(self.core.in_flight(), self.in_flight.len());

            limit_sum += self.core.limit() as f64;
            latency_sum += (end - started_at).as_secs_f64();
            calls += 1.0;
            self.start_calls();
        }

        self.now = run_end;
        RunStats {
            limit: limit_sum / calls,
            latency: latency_sum / calls,
            throughput: calls / duration.as_secs_f64(),
        }
    }

    /// Reduces the pool to `workers` workers.
    fn shrink(&mut self, workers: usize) {
        let free_at = std::mem::take(&mut self.workers);
        self.workers = free_at
            .into_sorted_vec()
            .into_iter()
            .take(workers)
            .collect();
    }
}

/// Returns each algorithm with initial limits far below and far above the capacity of 40.
fn low_and_high_initial_configs(latency_threshold: Duration) -> Vec<AdaptiveLimiterConfig> {
    let algorithms = [
        AdaptiveLimiterConfig::aimd().latency_threshold(latency_threshold),
        AdaptiveLimiterConfig::vegas(),
        AdaptiveLimiterConfig::gradient2(),
    ];
    let configs = algorithms.map(|config| [config.initial_limit(5), config.initial_limit(200)]);
    configs.concat()
}

#[test]
fn each_algorithm_converges_to_service_capacity() {
    for config in low_and_high_initial_configs(ms(60)) {
        let mut sim = Simulation::new(config, 40, ms(40));
        sim.run(ms(40_000));
        let stats = sim.run(ms(20_000));

        // 40 workers, 40 ms each: 1,000 calls a second.
        assert!(
            (38.0..=75.0).contains(&stats.limit),
            "{config:?}: {stats:?}"
        );
        assert!(stats.throughput > 950.0, "{config:?}: {stats:?}");
        assert!(stats.latency < 0.08, "{config:?}: {stats:?}");
    }
}

#[test]
fn each_algorithm_backs_off_and_recovers_with_capacity() {
    for config in low_and_high_initial_configs(ms(60)) {
        let mut sim = Simulation::new(config, 40, ms(40));
        let before = sim.run(ms(40_000));
        sim.shrink(10);
        sim.run(ms(10_000));

        let after = sim.run(ms(20_000));
        assert!(
            after.limit < before.limit / 2.0,
            "{config:?}: {before:?} {after:?}"
        );
        assert!(after.throughput > 235.0, "{config:?}: {after:?}");

        sim.workers.extend([Reverse(sim.now); 30]);
        sim.run(ms(30_000));
        let recovered = sim.run(ms(20_000));
        assert!(recovered.throughput > 950.0, "{config:?}: {recovered:?}");
    }
}

#[test]
fn limit_stays_bounded_under_sustained_overload() {
    for config in low_and_high_initial_configs(ms(60)) {
        let mut sim = Simulation::new(config.limit_range(4..=2_000), 10, ms(40));
        let early = sim.run(ms(100_000));
        let late = sim.run(ms(400_000));
        assert!(late.limit < 30.0, "{config:?}: {early:?} {late:?}");
    }
}

#[test]
fn low_demand_does_not_raise_limit() {
    for config in low_and_high_initial_configs(ms(60)) {
        let mut sim = Simulation::new(config.initial_limit(30), 40, ms(40));
        sim.demand = 10;
        let stats = sim.run(ms(30_000));
        assert!(stats.limit <= 30.0, "{config:?}: {stats:?}");
        assert!(stats.throughput > 235.0, "demand must be met: {stats:?}");
    }
}
