//! [`EventLogger`]: logs breaker transitions and budget exhaustion with `tracing`.

use parking_lot::Mutex;
use tracing::level_filters::LevelFilter;

use super::event::EventKind;
use crate::logging;
use crate::warning_limiter::WarningLimiter;

/// The rate limit for breaker transitions. Ten keyed breakers that open at once are all logged.
const BREAKER_LINES_PER_SECOND: u32 = 10;

/// The maximum rate of log lines about an exhausted retry budget, which every failed call can
/// trigger during an outage.
const BUDGET_LINES_PER_SECOND: u32 = 1;

/// The logger of one pipeline. It is rate-limited so that a burst of events cannot flood the log.
#[derive(Debug)]
pub(super) struct EventLogger {
    breaker: Mutex<WarningLimiter>,
    budget: Mutex<WarningLimiter>,
}

impl EventLogger {
    pub(super) fn new() -> Self {
        Self {
            breaker: Mutex::new(WarningLimiter::per_second(BREAKER_LINES_PER_SECOND)),
            budget: Mutex::new(WarningLimiter::per_second(BUDGET_LINES_PER_SECOND)),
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
        let Some(suppressed) = limiter.lock().admit() else {
            return;
        };

        let is_recovery = matches!(
            kind,
            EventKind::BreakerHalfOpened | EventKind::BreakerClosed
        );
        if is_recovery {
            logging::info!(pipeline, suppressed, "{policy} {kind}");
        } else {
            logging::warn!(pipeline, suppressed, "{policy} {kind}");
        }
    }
}
