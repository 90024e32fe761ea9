//! Rate limiter tests: property tests against a reference model, exhaustive search and edge cases.

mod acquire;
mod edge_cases;
mod exhaustive;
mod keyed;
mod model;
mod properties;
mod reconfigure;
mod refunds;

use std::time::Duration;

use super::RateLimiterConfig;
use super::state_machine::RateLimiterCore;
use crate::test_support::ms;

/// The size of a simulated clock jump.
const THIRTY_YEARS: Duration = Duration::from_secs(30 * 365 * 24 * 3_600);

fn ns(nanos: u64) -> Duration {
    Duration::from_nanos(nanos)
}

fn limiter(config: &RateLimiterConfig) -> RateLimiterCore {
    RateLimiterCore::new(config).expect("the config is valid")
}
