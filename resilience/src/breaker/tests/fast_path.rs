//! Checks that `CircuitBreaker`, with its lock-free fast path, makes the same decisions as a
//! `BreakerCore` that records every call.

use rand_core::Rng;
use tokio::time::{Instant, advance};

use super::*;
use crate::breaker::permit::Permit;
use crate::breaker::{BreakerState, CallPermit, CircuitBreaker, ManualControl, Window};

/// The source of random configurations and steps for one run.
struct TestRng(ChaCha8Rng);

impl TestRng {
    fn below(&mut self, end: u64) -> u64 {
        self.0.next_u64() % end
    }

    fn one_in(&mut self, times: u64) -> bool {
        self.below(times) == 0
    }

    fn random_config(&mut self) -> CircuitBreakerConfig {
        let rate = 0.1 + self.below(9) as f64 / 10.0;
        let mut config = match self.below(3) {
            0 => CircuitBreakerConfig::failure_rate(rate),
            1 => CircuitBreakerConfig::consecutive_failures(1 + self.below(4) as u32),
            _ => CircuitBreakerConfig::failure_rate(rate).or_consecutive_failures(3),
        };

        if self.one_in(2) {
            config = config.slow_calls(ms(1 + self.below(8)), rate);
        }

        let window = match self.one_in(3) {
            true => Window::calls(10),
            false => Window::time(ms(10 + self.below(60))),
        };

        if !self.one_in(4) {
            config = config.window(window);
        }

        config
            .min_calls(1 + self.below(9) as u32)
            .open_duration(ms(1 + self.below(9)))
            .half_open(HalfOpen::Calls(1 + self.below(3) as u32))
            .half_open_timeout(ms(10))
    }
}

/// A `CircuitBreaker` and a reference `BreakerCore` that receive the same calls.
struct Harness {
    breaker: CircuitBreaker,
    core: BreakerCore,
    rng: ChaCha8Rng,
    origin: Instant,
    in_flight: Vec<(CallPermit, Permit, Duration)>,
}

impl Harness {
    fn new(config: CircuitBreakerConfig, seed: u64) -> Self {
        Self {
            breaker: CircuitBreaker::with_seed(config.clone(), seed).expect("the config is valid"),
            core: BreakerCore::new(config),
            rng: ChaCha8Rng::seed_from_u64(seed),
            origin: Instant::now(),
            in_flight: Vec::new(),
        }
    }

    fn start_call(&mut self) {
        let now = self.origin.elapsed();
        let expected = self.core.try_acquire(now, &mut self.rng);
        match (self.breaker.try_acquire(), expected) {
            (Ok(call_permit), Ok(permit)) => self.in_flight.push((call_permit, permit, now)),
            (breaker, core) => assert_eq!(breaker.map(drop), core.map(drop)),
        }
    }

    fn complete_call(&mut self, index: usize, classification: Classification) {
        let now = self.origin.elapsed();
        let (call_permit, permit, started_at) = self.in_flight.swap_remove(index);
        let result = CallResult {
            classification,
            elapsed: now - started_at,
            retry_after: None,
        };
        self.breaker.record(call_permit, classification, None);
        self.core.record(permit, result, now, &mut self.rng);
    }
}

/// Runs one random sequence of steps and returns how often the breaker opened.
async fn run(seed: u64) -> u32 {
    let mut rng = TestRng(ChaCha8Rng::seed_from_u64(!seed));
    let config = rng.random_config();

    let mut harness = Harness::new(config.clone(), seed);
    let failure_threshold = rng.below(10);
    let mut open_count = 0;
    for step in 0..300 {
        let before = harness.core.state();
        match rng.below(20) {
            0..9 => harness.start_call(),
            9..17 if !harness.in_flight.is_empty() => {
                let index = rng.below(harness.in_flight.len() as u64) as usize;
                let classification = match rng.below(12) {
                    0 => Classification::Ignored,
                    draw if draw <= failure_threshold => Classification::Unknown,
                    _ => Classification::Success,
                };
                harness.complete_call(index, classification);
            }
            17 if rng.one_in(20) => {
                let controls = [ManualControl::Automatic, ManualControl::MetricsOnly];
                let control = controls[rng.below(2) as usize];
                harness.breaker.set_control(control);
                harness.core.set_control(control);
            }
            18 if rng.one_in(10) => advance(ms(9_900)).await,
            _ => advance(ms(rng.below(12))).await,
        }

        let status = harness.breaker.status();
        let now = harness.origin.elapsed();
        let actual = (status.state, status.window, status.open_remaining);
        let core = &mut harness.core;
        let expected = (core.state(), core.counts(now), core.open_remaining(now));
        assert_eq!(actual, expected, "seed {seed}, step {step}, {config:?}");

        open_count += u32::from(before != BreakerState::Open && actual.0 == BreakerState::Open);
    }

    open_count
}

#[tokio::test(start_paused = true)]
async fn breaker_with_fast_path_matches_core() {
    let mut open_count = 0;
    for seed in 0..1_000 {
        open_count += run(seed).await;
    }

    assert!(
        open_count > 1_000,
        "the runs must exercise the open state, but the breaker opened only {open_count} times"
    );
}
