//! [`Log`]: what an operator wants to see, as lines of `tracing`.

use std::sync::atomic::{AtomicU64, Ordering};

use tracing::level_filters::LevelFilter;

use super::event::EventKind;
use crate::rate_limit::{RateLimiter, RateLimiterConfig};

/// Lines a second about breakers: of ten keys that open at once each can be read.
const BREAKER_LINES_PER_SECOND: u32 = 10;

/// Lines a second about budgets: each call that fails has one to write while a service is down.
const BUDGET_LINES_PER_SECOND: u32 = 1;

/// The log of one pipeline, in which a burst does not become a second incident.
#[derive(Debug)]
pub(super) struct EventLogger {
    breaker: LogRateLimiter,
    budget: LogRateLimiter,
}

/// Lines of one subject, and how many were left out since the last.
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

    /// Writes a line, unless nobody reads it or there were too many like it.
    pub(super) fn write(&self, pipeline: &str, policy: &'static str, kind: EventKind) {
        if LevelFilter::current() == LevelFilter::OFF {
            return;
        }
        let (limiter, is_recovery) = match kind {
            EventKind::BreakerHalfOpened | EventKind::BreakerClosed => (&self.breaker, true),
            EventKind::BreakerOpened { .. } | EventKind::BreakerForced { .. } => {
                (&self.breaker, false)
            }
            _ => (&self.budget, false),
        };
        match limiter.try_acquire() {
            Some(suppressed) if is_recovery => {
                tracing::info!(pipeline, suppressed, "{policy} {kind}");
            }
            Some(suppressed) => tracing::warn!(pipeline, suppressed, "{policy} {kind}"),
            None => {}
        }
    }
}

impl LogRateLimiter {
    fn new(per_second: u32) -> Self {
        let limiter = RateLimiter::new(&RateLimiterConfig::per_second(per_second));
        Self {
            limiter: limiter.expect("more than no line"),
            suppressed: AtomicU64::new(0),
        }
    }

    /// Whether a line may be written, and how many were left out before it.
    fn try_acquire(&self) -> Option<u64> {
        if self.limiter.try_acquire(1).is_err() {
            self.suppressed.fetch_add(1, Ordering::Relaxed);
            return None;
        }
        Some(self.suppressed.swap(0, Ordering::Relaxed))
    }
}
