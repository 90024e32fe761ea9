//! [`InjectedFault`]: the latency and failure sampled for one call.

use std::time::Duration;

use rand_core::Rng;

use super::config::ChaosConfig;
use crate::backoff::random_fraction;
use crate::call_effect::Outcome;

/// The latency and failure to inject into one call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct InjectedFault {
    /// The delay to inject before the call, or zero for none.
    pub(crate) latency: Duration,
    /// The outcome with which the call fails after the delay, instead of being executed:
    /// [`Refused`](Outcome::Refused) or [`Unknown`](Outcome::Unknown). `None` if the call proceeds.
    pub(crate) failure: Option<Outcome>,
}

impl ChaosConfig {
    /// Samples the fault for the next call.
    ///
    /// Always consumes three numbers from `rng`, so that changing a failure rate does not affect
    /// which calls are delayed, and vice versa.
    pub(crate) fn sample(&self, rng: &mut (impl Rng + ?Sized)) -> InjectedFault {
        let failure_roll = random_fraction(rng);
        let latency_roll = random_fraction(rng);
        let fraction = random_fraction(rng);

        let latency = if latency_roll < self.latency_rate {
            let min = *self.latency.start();
            let spread = self.latency.end().saturating_sub(min);
            min.saturating_add(spread.mul_f64(fraction))
        } else {
            Duration::ZERO
        };

        let failure = if failure_roll < self.refused_rate {
            Some(Outcome::Refused)
        } else if failure_roll < self.refused_rate + self.unknown_rate {
            Some(Outcome::Unknown)
        } else {
            None
        };

        InjectedFault { latency, failure }
    }
}
