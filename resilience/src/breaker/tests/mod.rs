//! Circuit breaker tests: model-based and unit tests of the state machine, and tests of
//! `CircuitBreaker` on a paused clock.

mod circuit_breaker;
mod fast_path;
mod model;
mod ramp;
mod reconfigure;
mod state;
mod thresholds;

use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::permit::{CallResult, Permit};
use super::state_machine::BreakerCore;
use super::{CallNotPermitted, CircuitBreakerConfig, HalfOpen};
use crate::classification::Classification;
use crate::test_support::ms;

/// A state machine with a seeded random number generator and a manual clock.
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

    /// Records one call for each of `classifications`, sequentially.
    fn record_calls(&mut self, classifications: impl IntoIterator<Item = Classification>) {
        for classification in classifications {
            let permit = self.acquire().expect("the breaker permits the call");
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

/// Returns a configuration that opens for 1 s after two consecutive failures and permits two trial
/// calls.
fn two_failure_config() -> CircuitBreakerConfig {
    CircuitBreakerConfig::consecutive_failures(2)
        .open_duration(ms(1_000))
        .half_open(HalfOpen::Calls(2))
}
