//! Limits as a whole: against naive models, at small sizes exhaustively, and at the edges.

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
use super::state::RateLimiterCore;

/// How far a broken clock jumps.
const THIRTY_YEARS: Duration = Duration::from_secs(30 * 365 * 24 * 3_600);

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn ns(nanos: u64) -> Duration {
    Duration::from_nanos(nanos)
}

fn limiter(config: &RateLimiterConfig) -> RateLimiterCore {
    RateLimiterCore::new(config).expect("a limit that makes sense")
}
