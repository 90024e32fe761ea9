//! [`Statistics`] and [`Reporter`]: how the reports of the buckets become logs and metrics.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use greenroom_protocols_core::saga::SagaOutcome;
use greenroom_resilience::logging;
use parking_lot::Mutex;

use super::events::{Census, Report};
use super::wire::Denial;
use crate::handle::SharedEngine;
use crate::saga::SagasInfo;
use crate::sagas::BUCKETS;

/// The number of failed attempts from which a step is logged as a warning.
const QUIET_ATTEMPTS: u32 = 5;

/// The state of the sagas of one name on this node.
#[derive(Default)]
pub(super) struct Statistics {
    gauges: [Gauges; BUCKETS as usize],
    completed: AtomicU64,
    compensated: AtomicU64,
    throttled: AtomicU64,
    failed_attempts: AtomicU64,
}

/// The state of one bucket. All are zero while it does not run on this node.
#[derive(Default)]
struct Gauges {
    running: AtomicUsize,
    waiting: AtomicU64,
    is_busy: AtomicBool,
    stuck: Mutex<BTreeSet<Arc<str>>>,
}

impl Statistics {
    /// See [`Census::is_busy`].
    pub(super) fn is_busy(&self, bucket: u8) -> bool {
        self.gauges[usize::from(bucket)]
            .is_busy
            .load(Ordering::Relaxed)
    }

    pub(super) fn info(&self) -> SagasInfo {
        let mut info = SagasInfo {
            completed: self.completed.load(Ordering::Relaxed),
            compensated: self.compensated.load(Ordering::Relaxed),
            throttled: self.throttled.load(Ordering::Relaxed),
            failed_attempts: self.failed_attempts.load(Ordering::Relaxed),
            ..SagasInfo::default()
        };

        for gauges in &self.gauges {
            info.in_flight += gauges.running.load(Ordering::Relaxed);
            info.waiting += gauges.waiting.load(Ordering::Relaxed);
            let stuck = gauges.stuck.lock();
            info.stuck.extend(stuck.iter().map(ToString::to_string));
        }

        info.stuck.sort_unstable();
        info
    }
}

/// Reports for one bucket. Dropping it clears the bucket's gauges.
pub(super) struct Reporter {
    /// The name of the sagas.
    pub(super) name: Arc<str>,
    pub(super) bucket: u8,
    pub(super) engine: Arc<SharedEngine>,
    pub(super) statistics: Arc<Statistics>,
}

impl Reporter {
    fn gauges(&self) -> &Gauges {
        &self.statistics.gauges[usize::from(self.bucket)]
    }

    pub(super) fn set_census(&self, census: Census) {
        let gauges = self.gauges();
        gauges.running.store(census.running, Ordering::Relaxed);
        gauges.waiting.store(census.waiting, Ordering::Relaxed);
        gauges.is_busy.store(census.is_busy, Ordering::Relaxed);
    }

    pub(super) fn report(&self, report: Report) {
        let sagas = &*self.name;
        let statistics = &self.statistics;
        let count = |counter: &AtomicU64| _ = counter.fetch_add(1, Ordering::Relaxed);

        match report {
            Report::Finished(SagaOutcome::Completed) => count(&statistics.completed),
            Report::Finished(SagaOutcome::Compensated) => count(&statistics.compensated),
            Report::Throttled => count(&statistics.throttled),
            Report::Stuck(saga) => _ = self.gauges().stuck.lock().insert(saga),
            Report::Unstuck(saga) => _ = self.gauges().stuck.lock().remove(&saga),
            Report::HeldByDoubt(saga) => {
                if let Some(suppressed) = self.engine.admit_warning("doubt") {
                    logging::error!(
                        sagas,
                        saga = &*saga,
                        suppressed,
                        "a saga waits for an operator, because it may have got further before a \
                         restore; see `greenroom in-doubt`"
                    );
                }
            }
            Report::Suspended { saga, reason } => {
                if let Some(suppressed) = self.engine.admit_warning("suspended") {
                    let error = Denial::Suspended(reason).into_error(&saga);
                    logging::error!(suppressed, "{error}");
                }
            }
            Report::AttemptFailed {
                saga,
                step,
                attempts,
                error,
            } => {
                count(&statistics.failed_attempts);
                self.log_failure(&saga, &step, attempts, &error);
            }
            Report::CompensationExhausted { saga, step, error } => logging::error!(
                saga = &*saga,
                step,
                error,
                "saga compensation exhausted its retries; fix the cause and resume the saga"
            ),
            Report::ResultTooLarge {
                saga,
                step,
                size,
                limit,
            } => logging::error!(
                saga = &*saga,
                step,
                size,
                limit,
                "the result of a saga step is too large to store"
            ),
        }
    }

    fn log_failure(&self, saga: &str, step: &str, attempts: u32, error: &str) {
        logging::debug!(saga, step, error, "saga step attempt failed");

        if attempts >= QUIET_ATTEMPTS
            && let Some(suppressed) = self.engine.admit_warning("step")
        {
            logging::warn!(
                sagas = &*self.name,
                saga,
                step,
                attempts,
                error,
                suppressed,
                "a saga step keeps failing; see `greenroom sagas list`"
            );
        }
    }
}

impl Drop for Reporter {
    fn drop(&mut self) {
        self.set_census(Census::default());
        self.gauges().stuck.lock().clear();
    }
}
