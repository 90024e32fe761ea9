//! The machine against a naive model, and rule by rule; the shell on a paused clock.

mod circuit_breaker;
mod fast_path;
mod model;
mod ramp;
mod reconfigure;
mod state;

use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::permit::{CallResult, Permit};
use super::state::BreakerCore;
use super::{CallNotPermitted, CircuitBreakerConfig, HalfOpen};
use crate::classification::Classification;

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// A machine, its generator and a clock that moves when told.
#[derive(Clone)]
struct Harness {
    core: BreakerCore,
    rng: ChaCha8Rng,
    now: Duration,
}

impl Harness {
    fn new(config: CircuitBreakerConfig) -> Self {
        Self {
            core: BreakerCore::new(config),
            rng: ChaCha8Rng::seed_from_u64(1),
            now: ms(0),
        }
    }

    fn acquire(&mut self) -> Result<Permit, CallNotPermitted> {
        self.core.try_acquire(self.now, &mut self.rng)
    }

    fn record(&mut self, permit: Permit, classification: Classification) {
        let result = CallResult {
            classification,
            elapsed: ms(0),
            retry_after: None,
        };
        self.core.record(permit, result, self.now, &mut self.rng);
    }

    /// One call after another, each with the next verdict.
    fn record_calls(&mut self, classifications: impl IntoIterator<Item = Classification>) {
        for classification in classifications {
            let permit = self.acquire().expect("it admits");
            self.record(permit, classification);
        }
    }

    fn fail(&mut self, times: usize) {
        self.record_calls(std::iter::repeat_n(Classification::Unknown, times));
    }

    fn succeed(&mut self, times: usize) {
        self.record_calls(std::iter::repeat_n(Classification::Success, times));
    }
}

/// Opens after two failures in a row for a second, and tries with two calls.
fn two_failure_config() -> CircuitBreakerConfig {
    CircuitBreakerConfig::consecutive_failures(2)
        .open_duration(ms(1_000))
        .half_open(HalfOpen::Calls(2))
}
