//! [`Lint`]: warnings about pipeline configurations that are valid but probably unintended.

use std::iter;
use std::time::Duration;

use super::builder::PolicySpec;
use crate::breaker::CircuitBreakerConfig;
use crate::hedge::HedgeConfig;
use crate::retry::RetryConfig;

/// A warning about a pipeline configuration that is valid but probably unintended.
///
/// Logged by [`build`](super::PipelineBuilder::build), and returned by
/// [`Pipeline::lints`](super::Pipeline::lints). An invalid configuration produces a
/// [`ConfigError`](crate::ConfigError) instead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Lint {
    /// The attempts and backoff delays together can exceed the call timeout, so the last attempts
    /// may be cut short or never start.
    #[error(
        "retry: {max_attempts} attempts of {attempt_timeout:?} plus {total_backoff:?} of \
         backoff exceed the timeout of {timeout:?}"
    )]
    AttemptsExceedTimeout {
        /// The configured `max_attempts`, not all of which may fit in the call timeout.
        max_attempts: u32,
        /// The configured attempt timeout, used as the worst-case duration of each attempt.
        attempt_timeout: Duration,
        /// The maximum total time that one call can spend in backoff delays.
        total_backoff: Duration,
        /// The call timeout that the attempts and backoff delays together can exceed.
        timeout: Duration,
    },
    /// A single backoff delay can use up the whole call timeout.
    #[error("retry: a backoff of {max_backoff:?} uses up the timeout of {timeout:?}")]
    BackoffExceedsTimeout {
        /// The longest backoff delay, which is at least as long as the call timeout.
        max_backoff: Duration,
        /// The call timeout that a single backoff delay can use up.
        timeout: Duration,
    },
    /// An attempt that hangs uses up the whole call timeout and is never retried. Add an
    /// `attempt_timeout`, unless the wrapped operation has its own timeout.
    #[error(
        "retry: the first of {max_attempts} attempts can use up the timeout of \
         {timeout:?}; set attempt_timeout"
    )]
    MissingAttemptTimeout {
        /// The configured `max_attempts`, of which only the first runs if it hangs.
        max_attempts: u32,
        /// The call timeout that one hanging attempt can use up.
        timeout: Duration,
    },
    /// Waiting for a permit can use up the whole call timeout.
    #[error("{policy}: a max_wait of {max_wait:?} uses up the timeout of {timeout:?}")]
    WaitExceedsTimeout {
        /// The name of the policy whose `max_wait` can use up the call timeout.
        policy: &'static str,
        /// The configured `max_wait` for a permit, which is at least as long as the call timeout.
        max_wait: Duration,
        /// The call timeout that waiting for a permit can use up.
        timeout: Duration,
    },
    /// A call holds its bulkhead permit while it is idle between attempts. Add the bulkhead after
    /// the retry.
    #[error(
        "bulkhead: a permit is held during up to {total_backoff:?} of backoff; add it \
         after retry"
    )]
    PermitHeldDuringBackoff {
        /// The maximum total time that one call can hold its bulkhead permit during backoff delays.
        total_backoff: Duration,
    },
    /// Retries do not count against the rate limit. Add the rate limit after the retry.
    #[error("rate_limit: one permit covers up to {max_attempts} attempts; add it after retry")]
    RetriesBypassRateLimit {
        /// The maximum number of attempts that a call can make with one rate limit permit.
        max_attempts: u32,
    },
    /// Calls that have their rate limit permits can pile up in the bulkhead's queue, and then start
    /// faster than the limit allows. Add the rate limit after the bulkhead.
    #[error(
        "rate_limit: up to {max_queued} calls that wait in the bulkhead can start at once; add it \
         after bulkhead"
    )]
    QueueBypassesRateLimit {
        /// The size of the bulkhead's queue.
        max_queued: usize,
    },
    /// Hedged attempts do not count against the rate limit. Lower the limit by the share of the
    /// hedge's budget, or remove the hedge.
    #[error("rate_limit: one permit covers up to {max_attempts} hedged attempts")]
    HedgesBypassRateLimit {
        /// The maximum number of attempts that a call can make at once with one permit.
        max_attempts: u32,
    },
    /// Calls time out before they reach the circuit breaker's slow-call threshold.
    #[error(
        "circuit_breaker: slow-call threshold of {threshold:?} is not below the {policy} \
         of {timeout:?}"
    )]
    SlowThresholdAboveTimeout {
        /// The configured slow-call threshold, which calls time out before reaching.
        threshold: Duration,
        /// The name of the timeout that expires before the slow-call threshold is exceeded:
        /// `timeout` or `attempt_timeout`.
        policy: &'static str,
        /// The configured timeout, which is no longer than the slow-call threshold.
        timeout: Duration,
    },
    /// Calls time out before the hedge delay elapses, so a slow attempt is never hedged.
    #[error("hedge: delay of {delay:?} is not below the {policy} of {timeout:?}")]
    HedgeDelayExceedsTimeout {
        /// The minimum hedge delay. Calls time out before it has passed.
        delay: Duration,
        /// The name of the timeout that expires before the hedge delay is exceeded: `timeout` or
        /// `attempt_timeout`.
        policy: &'static str,
        /// The configured timeout, which is no longer than the hedge delay.
        timeout: Duration,
    },
    /// The budget can stop a single call on an idle pipeline before it has made all its attempts.
    /// Raise the budget's `min_per_second`, or leave it unset.
    #[error(
        "{policy}: the budget can stop a single call after {allowed} of {max_attempts} \
         attempts; raise min_per_second or leave it unset"
    )]
    BudgetBelowMaxAttempts {
        /// The name of the policy that has the budget: `retry` or `hedge`.
        policy: &'static str,
        /// The attempts that the budget allows a call whose attempts fail at once.
        allowed: u32,
        /// The attempts that the retry and the hedge together allow one call.
        max_attempts: u32,
    },
    /// No retry can start within `max_elapsed`, because the first backoff delay is as long.
    #[error(
        "retry: no retry can start, because a backoff of {min_backoff:?} uses up the \
         max_elapsed of {max_elapsed:?}"
    )]
    BackoffExceedsMaxElapsed {
        /// The shortest possible delay before the first retry.
        min_backoff: Duration,
        /// The configured `max_elapsed`, which is no longer than that delay.
        max_elapsed: Duration,
    },
    /// The circuit breaker cannot open, because another policy lets fewer than `min_calls` calls
    /// complete within its time-based window. With a bulkhead, this applies to a service that
    /// hangs. Use the default window or a count-based one, or lower `min_calls`.
    #[error(
        "circuit_breaker: min_calls is {min_calls}, but the {policy} lets only {max_calls} \
         calls to a hung service fail within the window of {window:?}; use the default \
         window or a count-based one"
    )]
    MinCallsUnreachable {
        /// The name of the policy that limits the calls: `bulkhead` or `rate_limit`.
        policy: &'static str,
        /// The maximum number of calls that can complete within the window.
        max_calls: u32,
        /// The duration of the breaker's window.
        window: Duration,
        /// The configured `min_calls`, which exceeds `max_calls`.
        min_calls: u32,
    },
}

/// The pipeline-wide settings that each policy is checked against.
#[derive(Debug, Clone, Copy)]
struct LintContext<'s> {
    specs: &'s [PolicySpec],
    timeout: Option<Duration>,
    attempt_timeout: Option<Duration>,
    retry: Option<&'s RetryConfig>,
}

/// Returns the warnings for `specs`, in policy order.
pub(super) fn lints(specs: &[PolicySpec]) -> Vec<Lint> {
    let mut context = LintContext {
        specs,
        timeout: None,
        attempt_timeout: None,
        retry: None,
    };

    for spec in specs {
        match spec {
            PolicySpec::Timeout(limit) => context.timeout = Some(*limit),
            PolicySpec::AttemptTimeout(limit) => context.attempt_timeout = Some(*limit),
            PolicySpec::IdleTimeout(limit) => {
                context.attempt_timeout.get_or_insert(*limit);
            }
            PolicySpec::Retry(retry) if retry.attempt_limit() > 1 => context.retry = Some(retry),
            _ => {}
        }
    }

    let mut warnings = Vec::new();
    for (index, spec) in specs.iter().enumerate() {
        context.lint_policy(index, spec, &mut warnings);
    }

    warnings
}

impl LintContext<'_> {
    /// Adds the warnings for `spec`, which is the policy at `index`.
    fn lint_policy(self, index: usize, spec: &PolicySpec, warnings: &mut Vec<Lint>) {
        let outside_retry = self.is_outside_retry(index);
        match spec {
            PolicySpec::Retry(retry) => {
                warnings.extend(self.lint_retry());
                warnings.extend(lint_max_elapsed(retry));
                warnings.extend(lint_retry_budget(retry));
            }
            PolicySpec::Bulkhead(_) => {
                let total_backoff = self.total_backoff();
                if outside_retry && !total_backoff.is_zero() {
                    warnings.push(Lint::PermitHeldDuringBackoff { total_backoff });
                }
            }
            PolicySpec::RateLimit(_) | PolicySpec::LeasedRateLimit(_) => {
                if outside_retry && let Some(retry) = self.retry {
                    let max_attempts = retry.attempt_limit();
                    warnings.push(Lint::RetriesBypassRateLimit { max_attempts });
                }
                warnings.extend(self.specs[index..].iter().filter_map(lint_after_rate_limit));
            }
            PolicySpec::Breaker(breaker) => {
                if let Some(threshold) = breaker.slow_call_threshold()
                    && let Some((policy, timeout)) = self.exceeded_timeout(threshold)
                {
                    warnings.push(Lint::SlowThresholdAboveTimeout {
                        threshold,
                        policy,
                        timeout,
                    });
                }
                warnings.extend(self.lint_min_calls(breaker));
            }
            PolicySpec::Hedge(hedge) => {
                let delay = hedge.shortest_delay();
                if let Some((policy, timeout)) = self.exceeded_timeout(delay) {
                    warnings.push(Lint::HedgeDelayExceedsTimeout {
                        delay,
                        policy,
                        timeout,
                    });
                }
                warnings.extend(lint_hedge_budget(hedge));
            }
            _ => {}
        }

        if let Some(max_wait) = spec.max_wait()
            && let Some(timeout) = self.timeout
            && max_wait >= timeout
        {
            warnings.push(Lint::WaitExceedsTimeout {
                policy: spec.name(),
                max_wait,
                timeout,
            });
        }
    }

    fn lint_retry(self) -> Option<Lint> {
        let retry = self.retry?;
        let timeout = self.timeout?;
        let max_attempts = retry.attempt_limit();
        let total_backoff = self.total_backoff();

        let max_backoff = retry.max_delays().max().unwrap_or_default();
        if max_backoff >= timeout {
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

    fn lint_min_calls(self, breaker: &CircuitBreakerConfig) -> Option<Lint> {
        let (window, min_calls) = breaker.required_throughput()?;
        let limit_of = |(index, spec): (usize, &PolicySpec)| {
            let max_calls = self.max_hung_calls(index, window)?;
            Some((max_calls, spec.name()))
        };
        let (max_calls, policy) = self.specs.iter().enumerate().filter_map(limit_of).min()?;

        let max_calls = u32::try_from(max_calls).ok()?;
        (max_calls < min_calls).then_some(Lint::MinCallsUnreachable {
            policy,
            max_calls,
            window,
            min_calls,
        })
    }

    /// Returns the maximum number of attempts that the policy at `index` lets time out within
    /// `window`, or `None` if it does not limit them.
    fn max_hung_calls(self, index: usize, window: Duration) -> Option<u128> {
        match &self.specs[index] {
            PolicySpec::RateLimit(limit) => {
                let retry = self.retry.filter(|_| self.is_outside_retry(index));
                let attempts = retry.map_or(1, RetryConfig::attempt_limit);
                let permits = limit.max_permits_within(window);
                Some(permits.saturating_mul(attempts.into()))
            }
            PolicySpec::Bulkhead(bulkhead) => {
                let timeout = self.attempt_timeout.or(self.timeout)?;
                let (running, queued) = bulkhead.limits();

                // The call timeout also runs in the queue, so it can expire just after a call has
                // left it.
                let calls = match self.timeout {
                    Some(_) => running.saturating_add(queued),
                    None => running,
                };
                let rounds = window.as_nanos().div_ceil(timeout.as_nanos());
                Some(rounds.saturating_mul(calls as u128))
            }
            _ => None,
        }
    }

    fn is_outside_retry(self, index: usize) -> bool {
        self.specs[index..]
            .iter()
            .any(|spec| matches!(spec, PolicySpec::Retry(_)))
    }

    /// Returns the name and duration of the timeout that cancels an attempt of length `elapsed`, if
    /// any.
    fn exceeded_timeout(self, elapsed: Duration) -> Option<(&'static str, Duration)> {
        let attempt_timeout = self.attempt_timeout.map(|limit| ("attempt_timeout", limit));
        let timeout = self.timeout.map(|limit| ("timeout", limit));
        attempt_timeout
            .or(timeout)
            .filter(|(_, limit)| elapsed >= *limit)
    }

    fn total_backoff(self) -> Duration {
        self.retry
            .into_iter()
            .flat_map(RetryConfig::max_delays)
            .fold(Duration::ZERO, Duration::saturating_add)
    }
}

/// Reports `spec` if it lets requests reach the service faster than an outer rate limit allows.
fn lint_after_rate_limit(spec: &PolicySpec) -> Option<Lint> {
    match spec {
        PolicySpec::Bulkhead(bulkhead) => {
            let (_, max_queued) = bulkhead.limits();
            (max_queued > 0).then_some(Lint::QueueBypassesRateLimit { max_queued })
        }
        PolicySpec::Hedge(hedge) => {
            let max_attempts = hedge.attempt_limit();
            (max_attempts > 1).then_some(Lint::HedgesBypassRateLimit { max_attempts })
        }
        _ => None,
    }
}

fn lint_max_elapsed(retry: &RetryConfig) -> Option<Lint> {
    let min_backoff = retry.min_delays().next()?;
    let max_elapsed = retry.max_elapsed?;
    (min_backoff >= max_elapsed).then_some(Lint::BackoffExceedsMaxElapsed {
        min_backoff,
        max_elapsed,
    })
}

fn lint_retry_budget(retry: &RetryConfig) -> Option<Lint> {
    // In the worst case every attempt fails at once, so hedged attempts follow without a delay.
    let hedges = || (1..retry.hedged_attempts).map(|_| Duration::ZERO);
    let retries = retry.min_delays();
    let delays = hedges().chain(retries.flat_map(|delay| iter::once(delay).chain(hedges())));
    let allowed = retry.new_budget()?.attempts_of_one_call(delays);
    lint_budget("retry", allowed, retry.total_attempts())
}

fn lint_hedge_budget(hedge: &HedgeConfig) -> Option<Lint> {
    let delays = (1..hedge.attempt_limit()).map(|_| Duration::ZERO);
    let allowed = hedge.new_budget()?.attempts_of_one_call(delays);
    lint_budget("hedge", allowed, hedge.attempt_limit())
}

fn lint_budget(policy: &'static str, allowed: u32, max_attempts: u32) -> Option<Lint> {
    (allowed < max_attempts).then_some(Lint::BudgetBelowMaxAttempts {
        policy,
        allowed,
        max_attempts,
    })
}
