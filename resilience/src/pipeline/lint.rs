//! [`Lint`]: what is doubtful about the policies of a pipeline, and the search for it.

use std::fmt;
use std::time::Duration;

use super::builder::PolicySpec;
use crate::retry::RetryConfig;

/// Something doubtful about a pipeline: it works, but hardly as it was meant.
///
/// From [`Pipeline::lints`](super::Pipeline::lints). What can't work at all is a
/// [`PipelineError`](super::PipelineError) instead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Lint {
    /// All attempts together, with the pauses between them, can take longer than the whole call
    /// may: the last ones would be cut short, or not be made.
    AttemptsExceedTimeout {
        /// How many attempts the retry makes.
        max_attempts: u32,
        /// The time-out of each.
        attempt_timeout: Duration,
        /// All pauses between them, each as long as it can be.
        total_backoff: Duration,
        /// The time-out of the call.
        timeout: Duration,
    },
    /// A pause of the retry can be as long as the whole call may be.
    BackoffExceedsTimeout {
        /// The longest pause.
        max_backoff: Duration,
        /// The time-out of the call.
        timeout: Duration,
    },
    /// One attempt may use the whole time of the call: what hangs is never tried again. Give the
    /// attempts an `attempt_timeout`, unless what is called has a time-out of its own.
    MissingAttemptTimeout {
        /// How many attempts the retry makes.
        max_attempts: u32,
        /// The time-out of the call.
        timeout: Duration,
    },
    /// A call may have to wait for its turn as long as it may take as a whole.
    WaitExceedsTimeout {
        /// Which policy makes it wait.
        policy: &'static str,
        /// How long.
        max_wait: Duration,
        /// The time-out of the call.
        timeout: Duration,
    },
    /// A call keeps its place in the bulkhead during the pauses between its attempts, when it does
    /// nothing. Name the bulkhead after the retry.
    PermitHeldDuringBackoff {
        /// All pauses between the attempts, each as long as it can be.
        total_backoff: Duration,
    },
    /// Repeats are not counted against the rate limit. Name it after the retry.
    RetriesBypassRateLimit {
        /// How many attempts the retry makes for one permit.
        max_attempts: u32,
    },
    /// No call can be slow in the eyes of the circuit breaker: it times out before.
    SlowThresholdAboveTimeout {
        /// From which time on a call would be slow.
        threshold: Duration,
        /// Which time-out ends it.
        policy: &'static str,
        /// And when.
        timeout: Duration,
    },
    /// A hedge never begins another attempt: the call times out before.
    HedgeDelayExceedsTimeout {
        /// The shortest time after which it would.
        delay: Duration,
        /// Which time-out ends the call.
        policy: &'static str,
        /// And when.
        timeout: Duration,
    },
}

impl fmt::Display for Lint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AttemptsExceedTimeout {
                max_attempts: attempts,
                attempt_timeout: attempt,
                total_backoff: pauses,
                timeout: overall,
            } => write!(
                f,
                "retry: {attempts} attempts of attempt_timeout {attempt:?} and {pauses:?} of \
                 pauses are over timeout {overall:?}"
            ),
            Self::BackoffExceedsTimeout {
                max_backoff: pause,
                timeout: overall,
            } => write!(
                f,
                "retry: a pause of {pause:?} leaves nothing of timeout {overall:?}"
            ),
            Self::MissingAttemptTimeout {
                max_attempts: attempts,
                timeout: overall,
            } => write!(
                f,
                "retry: without attempt_timeout, the first of {attempts} attempts that hangs takes \
                 all of timeout {overall:?}"
            ),
            Self::WaitExceedsTimeout {
                policy,
                max_wait: wait,
                timeout: overall,
            } => write!(
                f,
                "{policy}: a wait of {wait:?} leaves nothing of timeout {overall:?}"
            ),
            Self::PermitHeldDuringBackoff {
                total_backoff: pauses,
            } => write!(
                f,
                "bulkhead comes before retry: a place is held in up to {pauses:?} of pauses"
            ),
            Self::RetriesBypassRateLimit {
                max_attempts: attempts,
            } => write!(
                f,
                "rate_limit comes before retry: one permit is good for {attempts} attempts"
            ),
            Self::SlowThresholdAboveTimeout {
                threshold: slow,
                policy,
                timeout,
            } => write!(
                f,
                "circuit_breaker: no call is slow after {slow:?}, {policy} ends it after {timeout:?}"
            ),
            Self::HedgeDelayExceedsTimeout {
                delay,
                policy,
                timeout,
            } => write!(
                f,
                "hedge: nothing is begun after {delay:?}, {policy} ends the call after {timeout:?}"
            ),
        }
    }
}

/// What a search has to know of all policies.
#[derive(Debug, Clone, Copy)]
struct LintContext<'s> {
    timeout: Option<Duration>,
    attempt_timeout: Option<Duration>,
    retry: Option<&'s RetryConfig>,
}

/// Looks for what is doubtful, in the order of the policies.
pub(super) fn lints(specs: &[PolicySpec]) -> Vec<Lint> {
    let mut context = LintContext {
        timeout: None,
        attempt_timeout: None,
        retry: None,
    };
    for spec in specs {
        match spec {
            PolicySpec::Timeout(limit) => context.timeout = Some(*limit),
            PolicySpec::AttemptTimeout(limit) => context.attempt_timeout = Some(*limit),
            PolicySpec::Retry(retry) if retry.attempt_limit() > 1 => context.retry = Some(retry),
            _ => {}
        }
    }
    let mut warnings = Vec::new();
    for (index, spec) in specs.iter().enumerate() {
        let outside_retry = specs[index..]
            .iter()
            .any(|other| matches!(other, PolicySpec::Retry(_)));
        context.lint_policy(spec, outside_retry, &mut warnings);
    }
    warnings
}

impl LintContext<'_> {
    fn lint_policy(self, spec: &PolicySpec, outside_retry: bool, warnings: &mut Vec<Lint>) {
        let max_wait = match spec {
            PolicySpec::Retry(_) => {
                warnings.extend(self.lint_retry());
                None
            }
            PolicySpec::Bulkhead(bulkhead) => {
                let total_backoff = self.total_backoff();
                if outside_retry && !total_backoff.is_zero() {
                    warnings.push(Lint::PermitHeldDuringBackoff { total_backoff });
                }
                bulkhead.finite_max_wait()
            }
            PolicySpec::RateLimit(limit) => {
                if let Some(retry) = self.retry.filter(|_| outside_retry) {
                    let max_attempts = retry.attempt_limit();
                    warnings.push(Lint::RetriesBypassRateLimit { max_attempts });
                }
                Some(limit.wait_limit())
            }
            PolicySpec::Breaker(breaker) => {
                let threshold = breaker.slow_call_threshold();
                warnings.extend(threshold.and_then(|threshold| {
                    let (policy, timeout) = self.exceeded_timeout(threshold)?;
                    Some(Lint::SlowThresholdAboveTimeout {
                        threshold,
                        policy,
                        timeout,
                    })
                }));
                None
            }
            PolicySpec::Hedge(hedge) => {
                let delay = hedge.shortest_delay();
                warnings.extend(self.exceeded_timeout(delay).map(|(policy, timeout)| {
                    Lint::HedgeDelayExceedsTimeout {
                        delay,
                        policy,
                        timeout,
                    }
                }));
                None
            }
            _ => None,
        };
        if let (Some(max_wait), Some(timeout)) = (max_wait, self.timeout)
            && max_wait >= timeout
        {
            let policy = spec.name();
            warnings.push(Lint::WaitExceedsTimeout {
                policy,
                max_wait,
                timeout,
            });
        }
    }

    fn lint_retry(self) -> Option<Lint> {
        let (retry, timeout) = (self.retry?, self.timeout?);
        let (max_attempts, total_backoff) = (retry.attempt_limit(), self.total_backoff());
        let longest = retry.max_delays().max().unwrap_or_default();
        if longest >= timeout {
            let max_backoff = longest;
            return Some(Lint::BackoffExceedsTimeout {
                max_backoff,
                timeout,
            });
        }
        let Some(attempt_timeout) = self.attempt_timeout else {
            return Some(Lint::MissingAttemptTimeout {
                max_attempts,
                timeout,
            });
        };
        let worst_case = attempt_timeout
            .saturating_mul(max_attempts)
            .saturating_add(total_backoff);
        (worst_case > timeout).then_some(Lint::AttemptsExceedTimeout {
            max_attempts,
            attempt_timeout,
            total_backoff,
            timeout,
        })
    }

    /// What has ended an attempt that took so long.
    fn exceeded_timeout(self, elapsed: Duration) -> Option<(&'static str, Duration)> {
        let attempt_timeout = self.attempt_timeout.map(|limit| ("attempt_timeout", limit));
        let timeout = self.timeout.map(|limit| ("timeout", limit));
        attempt_timeout
            .or(timeout)
            .filter(|(_, limit)| elapsed >= *limit)
    }

    fn total_backoff(self) -> Duration {
        let delays = self.retry.into_iter().flat_map(RetryConfig::max_delays);
        delays.fold(Duration::ZERO, Duration::saturating_add)
    }
}
