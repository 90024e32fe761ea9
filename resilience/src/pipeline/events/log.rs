//! [`EventLogger`]: logs breaker transitions and budget exhaustion with `tracing`.

use std::sync::atomic::{AtomicU64, Ordering};

use tracing::level_filters::LevelFilter;

use super::event::EventKind;
use crate::rate_limit::{RateLimiter, RateLimiterConfig};

/// The rate limit for breaker transitions. Ten keyed breakers that open at once are all logged.
const BREAKER_LINES_PER_SECOND: u32 = 10;

/// The maximum rate of log lines about an exhausted retry budget, which every failed call can
/// trigger during an outage.
const BUDGET_LINES_PER_SECOND: u32 = 1;

/// The logger of one pipeline. It is rate-limited so that a burst of events cannot flood the log.
#[derive(Debug)]
pub(super) struct EventLogger {
    breaker: LogRateLimiter,
    budget: LogRateLimiter,
}

/// A rate limiter for one category of log lines, with a count of lines suppressed since the last
/// one written.
#[derive(Debug)]
struct LogRateLimiter {
    limiter: RateLimiter,
    suppressed: AtomicU64,
}

impl EventLogger {
    pub(super) fn new() -> Self {
        Self {
            breaker: LogRateLimiter::new(BREAKER_LINES_PER_SECOND),
            budget: LogRateLimiter::new(BUDGET_LINES_PER_SECOND),
        }
    }

    /// Logs an event, unless logging is disabled or the rate limit of its category is exceeded.
    pub(super) fn write(&self, pipeline: &str, policy: &'static str, kind: EventKind) {
        if LevelFilter::current() == LevelFilter::OFF {
            return;
        }

        let limiter = match kind {
            EventKind::BreakerOpened { .. }
            | EventKind::BreakerHalfOpened
            | EventKind::BreakerClosed
            | EventKind::BreakerForced { .. } => &self.breaker,
            _ => &self.budget,
        };
        let Some(suppressed) = limiter.try_acquire() else {
            return;
        };

        let is_recovery = matches!(
            kind,
            EventKind::BreakerHalfOpened | EventKind::BreakerClosed
        );
        if is_recovery {
            tracing::info!(pipeline, suppressed, "{policy} {kind}");
        } else {
            tracing::warn!(pipeline, suppressed, "{policy} {kind}");
        }
    }
}

impl LogRateLimiter {
    fn new(per_second: u32) -> Self {
        let limiter = RateLimiter::new(&RateLimiterConfig::per_second(per_second));
        Self {
            limiter: limiter.expect("log rate limits are nonzero"),
            suppressed: AtomicU64::new(0),
        }
    }

    /// Returns the number of lines suppressed since the last one written, or `None` if this line
    /// must be suppressed too.
    fn try_acquire(&self) -> Option<u64> {
        if self.limiter.try_acquire(1).is_err() {
            self.suppressed.fetch_add(1, Ordering::Relaxed);
            return None;
        }
        Some(self.suppressed.swap(0, Ordering::Relaxed))
    }
}
