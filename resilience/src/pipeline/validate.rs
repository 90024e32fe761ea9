//! Validation of the combination and order of policies.

use std::time::Duration;

use super::builder::{Idempotency, PolicySpec};
use crate::config_error::ConfigError;
use crate::hedge::HedgeConfig;

/// Returns the errors in the combination and order of `specs`, such as a duplicate or misplaced
/// policy, and in their timeouts and `idempotency`. The configurations of the other policies are
/// validated separately.
pub(super) fn validate_composition(
    specs: &[PolicySpec],
    idempotency: Idempotency,
) -> Vec<ConfigError> {
    let mut errors = Vec::new();
    for index in 0..specs.len() {
        errors.extend(validate_position(specs, index, idempotency));
    }

    if let [PolicySpec::Timeout(timeout), inner @ ..] = specs {
        errors.extend(inner.iter().filter_map(|spec| validate_fit(spec, *timeout)));
    }

    errors
}

/// Returns an error if `spec` is a timeout that cannot expire before the call's `timeout`.
fn validate_fit(spec: &PolicySpec, timeout: Duration) -> Option<ConfigError> {
    let (limit, detail) = match spec {
        PolicySpec::AttemptTimeout(limit) => (*limit, ""),
        PolicySpec::IdleTimeout(limit) => (*limit, ", which limits the whole stream"),
        _ => return None,
    };

    let reason = format!("{limit:?} must be shorter than `timeout` ({timeout:?}){detail}");
    (limit >= timeout).then(|| ConfigError::new(spec.name(), &reason))
}

/// Returns the first policy in `after` that must not be inside `spec`, an attempt or idle timeout.
fn misplaced_inside<'a>(spec: &PolicySpec, after: &'a [PolicySpec]) -> Option<&'a PolicySpec> {
    after.iter().find(|inner| match (spec, inner) {
        (PolicySpec::AttemptTimeout(_), PolicySpec::IdleTimeout(_)) => false,
        _ => !inner.is_innermost(),
    })
}

/// Returns the first error for `specs[index]`: it is a duplicate, a zero timeout, misplaced, or
/// incompatible with the other policies or with `idempotency`.
fn validate_position(
    specs: &[PolicySpec],
    index: usize,
    idempotency: Idempotency,
) -> Option<ConfigError> {
    let spec = &specs[index];
    let policy = spec.name();
    let before = &specs[..index];
    let after = &specs[index + 1..];

    let refuse = |reason: &str| Some(ConfigError::new(policy, reason));
    let is_retry = |other: &PolicySpec| matches!(other, PolicySpec::Retry(_));

    if before.iter().any(|other| other.name() == policy) {
        return refuse("the pipeline has this policy twice; remove one");
    }

    match spec {
        PolicySpec::Timeout(Duration::ZERO)
        | PolicySpec::AttemptTimeout(Duration::ZERO)
        | PolicySpec::IdleTimeout(Duration::ZERO) => refuse("must be greater than zero"),
        PolicySpec::Timeout(_) if let Some(other) = before.last() => {
            let outer = other.name();
            refuse(&format!(
                "must be the outermost policy, but was added after `{outer}`"
            ))
        }
        PolicySpec::AttemptTimeout(_) | PolicySpec::IdleTimeout(_)
            if let Some(other) = misplaced_inside(spec, after) =>
        {
            let inner = other.name();
            refuse(&format!(
                "must wrap only the attempt; add it after `{inner}`"
            ))
        }
        PolicySpec::Breaker(_) | PolicySpec::Throttle(_) | PolicySpec::Adaptive(_)
            if after.iter().any(is_retry) =>
        {
            refuse("must observe each attempt; add it after `retry`")
        }
        _ if spec.needs_queue_delay() && !before.iter().any(PolicySpec::has_fifo_queue) => {
            Some(ConfigError::new(
                "load_shed.target_delay",
                "shedding by queue delay requires an outer `bulkhead` with a FIFO queue or an \
                 outer `rate_limit` with `max_wait`",
            ))
        }
        PolicySpec::Retry(_) if idempotency == Idempotency::Unspecified => Some(ConfigError::new(
            "idempotent",
            "a retry may execute a call twice; call idempotent() if that is safe, or \
             non_idempotent() to retry only the calls that were refused",
        )),
        #[cfg(feature = "chaos")]
        PolicySpec::Chaos(_)
            if let Some(other) = after.iter().find(|candidate| !candidate.is_innermost()) =>
        {
            let inner = other.name();
            refuse(&format!(
                "may be followed only by `hedge`, but was added before `{inner}`"
            ))
        }
        PolicySpec::Hedge(hedge) => validate_hedge(hedge, before, after, idempotency),
        _ => None,
    }
}

fn validate_hedge(
    hedge: &HedgeConfig,
    before: &[PolicySpec],
    after: &[PolicySpec],
    idempotency: Idempotency,
) -> Option<ConfigError> {
    if let Some(other) = after.first() {
        let inner = other.name();
        return Some(ConfigError::new(
            "hedge",
            &format!("must be the innermost policy, but was added before `{inner}`"),
        ));
    }

    let has_retry = before
        .iter()
        .any(|other| matches!(other, PolicySpec::Retry(_)));

    // A retry has already asked for the declaration.
    if idempotency == Idempotency::Unspecified && !has_retry {
        return Some(ConfigError::new(
            "idempotent",
            "a hedge may execute a call twice; call idempotent(), or call non_idempotent() and \
             mark individual calls as idempotent",
        ));
    }

    if hedge.has_explicit_budget() && has_retry {
        return Some(ConfigError::new(
            "hedge.budget",
            "a hedge shares the retry budget; set the budget on `retry`",
        ));
    }

    None
}
