//! Conversion of parsed settings to a [`PipelineBuilder`], with the policies in a fixed order.

use std::time::Duration;

use super::diagnostic::{DiagnosticCollector, error_message, error_path};
use super::settings::{SettingsMap, Value, join_path};
use crate::adaptive::AdaptiveLimiterConfig;
use crate::backoff::{Backoff, Jitter};
use crate::breaker::{CircuitBreakerConfig, HalfOpen, OnCancel, Window};
use crate::bulkhead::BulkheadConfig;
use crate::hedge::HedgeConfig;
use crate::pipeline::{Pipeline, PipelineBuilder, PipelineError};
use crate::rate_limit::RateLimiterConfig;
use crate::retry::{RetryBudgetConfig, RetryConfig};
use crate::shed::{CodelConfig, LoadShedderConfig};
use crate::throttle::ThrottleConfig;

/// Returns the builder for the settings of `instances.<name>`, and reports validation errors to
/// `diagnostics`.
pub(super) fn builder(
    name: &str,
    offset: usize,
    settings: &SettingsMap,
    seed: Option<u64>,
    diagnostics: &mut DiagnosticCollector<'_>,
) -> PipelineBuilder {
    let mut builder = Pipeline::builder(name);
    if let Some(seed) = seed {
        builder = builder.seed(seed);
    }
    builder = match settings.value("idempotent") {
        None => builder,
        Some(Value::Bool(true)) => builder.idempotent(),
        Some(_) => builder.non_idempotent(),
    };
    if let Some(timeout) = settings.duration("timeout") {
        builder = builder.timeout(timeout);
    }
    if settings.is_enabled("retry") {
        builder = builder.retry(retry(settings));
    }
    if settings.is_enabled("circuit_breaker") && require_breaker_keys(settings, diagnostics) {
        builder = builder.circuit_breaker(breaker(settings));
    }
    if settings.is_enabled("throttle") {
        builder = builder.throttle(throttle(settings));
    }
    if settings.is_enabled("rate_limit")
        && require_all(settings, &["rate_limit.permits"], diagnostics)
    {
        builder = builder.rate_limit(rate_limit(settings));
    }
    if settings.is_enabled("bulkhead")
        && require_all(settings, &["bulkhead.max_concurrent_calls"], diagnostics)
    {
        builder = builder.bulkhead(bulkhead(settings));
    }
    if settings.is_enabled("load_shed")
        && require_exactly_one(
            settings,
            &["target_delay", "max_in_flight"],
            "load_shed",
            diagnostics,
        )
    {
        builder = builder.load_shed(load_shed(settings, diagnostics));
    }
    if settings.is_enabled("adaptive_concurrency")
        && require_all(settings, &["adaptive_concurrency.algorithm"], diagnostics)
    {
        builder = builder.adaptive_concurrency(adaptive(settings));
    }
    if let Some(timeout) = settings.duration("attempt_timeout") {
        builder = builder.attempt_timeout(timeout);
    }
    if settings.is_enabled("hedge")
        && require_exactly_one(settings, &["delay", "quantile"], "hedge", diagnostics)
    {
        builder = builder.hedge(hedge(settings));
    }
    for error in builder.validation_errors() {
        report_error(name, offset, settings, &error, diagnostics);
    }
    builder
}

const REQUIRED_BREAKER_KEYS: &[&str] = &[
    "circuit_breaker.slow_calls.duration_threshold",
    "circuit_breaker.slow_calls.rate_threshold",
];

/// Returns whether the circuit breaker's `slow_calls` table has both thresholds and its `half_open`
/// table has exactly one of `calls` and `ramp`, and reports an error if not. Absent or disabled
/// tables pass.
fn require_breaker_keys(settings: &SettingsMap, diagnostics: &mut DiagnosticCollector<'_>) -> bool {
    let half_open = "circuit_breaker.half_open";
    let has_required_keys = require_all(settings, REQUIRED_BREAKER_KEYS, diagnostics);
    let has_one_mode = !settings.is_enabled(half_open)
        || require_exactly_one(settings, &["calls", "ramp"], half_open, diagnostics);
    has_required_keys && has_one_mode
}

/// Returns whether each of `paths` is set if its parent table is enabled, and reports those that
/// are missing.
fn require_all(
    settings: &SettingsMap,
    paths: &[&str],
    diagnostics: &mut DiagnosticCollector<'_>,
) -> bool {
    let mut all_present = true;
    for path in paths {
        let (parent, key) = path.rsplit_once('.').unwrap_or(("", path));
        if settings.is_enabled(parent) && settings.value(path).is_none() {
            let setting = &settings.by_path[parent];
            let message = format!("missing required key {key:?}");
            diagnostics.report_at(setting.span.start, &setting.full_path, message);
            all_present = false;
        }
    }
    all_present
}

/// Returns whether exactly one of `keys` is set and not `false` in the table `parent`, and reports
/// an error if not.
fn require_exactly_one(
    settings: &SettingsMap,
    keys: &[&str; 2],
    parent: &str,
    diagnostics: &mut DiagnosticCollector<'_>,
) -> bool {
    let is_enabled = |key: &&&str| settings.is_enabled(&join_path(parent, key));
    let [first, second] = keys;
    let message = match keys.iter().filter(is_enabled).count() {
        1 => return true,
        0 => format!("missing required key: set either {first:?} or {second:?}"),
        _ => format!("{first:?} and {second:?} are mutually exclusive; set only one"),
    };
    let setting = &settings.by_path[parent];
    diagnostics.report_at(setting.span.start, &setting.full_path, message);
    false
}

/// Reports `error` at the file position of the setting that caused it, which may be in a
/// `defaults.<name>` table. If the setting is absent, uses its enclosing table or the pipeline's
/// name.
fn report_error(
    name: &str,
    offset: usize,
    settings: &SettingsMap,
    error: &PipelineError,
    diagnostics: &mut DiagnosticCollector<'_>,
) {
    let path = error_path(error);
    match settings.get_or_ancestor(path) {
        Some(setting) if setting.value == Value::Table => {
            diagnostics.report_at(setting.span.start, &setting.full_path, error_message(error));
        }
        Some(setting) => diagnostics.report_value(
            setting.span.clone(),
            &setting.full_path,
            error_message(error),
        ),
        None => diagnostics.report_at(
            offset,
            &join_path(&join_path("instances", name), path),
            error_message(error),
        ),
    }
}

fn retry(settings: &SettingsMap) -> RetryConfig {
    let (min, max) = (Duration::from_millis(50), Duration::from_secs(1));
    let mut retry = RetryConfig::backoff(match settings.duration("retry.backoff") {
        Some(delay) => Backoff::constant(delay),
        None => read_backoff(settings, "retry.backoff", (min, max), Jitter::Full),
    });
    if let Some(max_attempts) = settings.count("retry.max_attempts") {
        retry = retry.max_attempts(max_attempts);
    }
    if let Some(max) = settings.duration("retry.max_elapsed") {
        retry = retry.max_elapsed(max);
    }
    if let Some(max) = settings.duration("retry.max_retry_after") {
        retry = retry.max_retry_after(max);
    }
    match budget(settings, "retry.budget") {
        BudgetSetting::Unspecified => retry,
        BudgetSetting::Unlimited => retry.no_budget(),
        BudgetSetting::Limited(budget) => retry.budget(budget),
    }
}

/// The parsed value of a `budget` key.
enum BudgetSetting {
    Unspecified,
    Unlimited,
    Limited(RetryBudgetConfig),
}

fn budget(settings: &SettingsMap, path: &str) -> BudgetSetting {
    match settings.value(path) {
        None => return BudgetSetting::Unspecified,
        Some(Value::Off) => return BudgetSetting::Unlimited,
        Some(_) => {}
    }
    let ratio = settings.number(&join_path(path, "ratio"));
    let mut budget = ratio.map_or_else(RetryBudgetConfig::default, RetryBudgetConfig::ratio);
    if let Some(min_per_second) = settings.count(&join_path(path, "min_per_second")) {
        budget = budget.min_per_second(min_per_second);
    }
    BudgetSetting::Limited(budget)
}

/// Reads the backoff table at `path`. `min`, `max` and `jitter` are the defaults for missing keys.
fn read_backoff(
    settings: &SettingsMap,
    path: &str,
    (min, max): (Duration, Duration),
    jitter: Jitter,
) -> Backoff {
    let min = settings.duration(&join_path(path, "min")).unwrap_or(min);
    let max = settings.duration(&join_path(path, "max")).unwrap_or(max);
    let mut backoff = match settings.enum_value(&join_path(path, "schedule")) {
        Some("fibonacci") => Backoff::fibonacci(min..=max),
        _ => Backoff::exponential(min..=max),
    };
    if let Some(factor) = settings.number(&join_path(path, "factor")) {
        backoff = backoff.factor(factor);
    }
    backoff.jitter(match settings.enum_value(&join_path(path, "jitter")) {
        Some("full") => Jitter::Full,
        Some("equal") => Jitter::Equal,
        Some("decorrelated") => Jitter::Decorrelated,
        Some("none") => Jitter::None,
        _ => jitter,
    })
}

fn breaker(settings: &SettingsMap) -> CircuitBreakerConfig {
    let failure_rate = match settings.value("circuit_breaker.failure_rate") {
        None => Some(0.5),
        Some(_) => settings.number("circuit_breaker.failure_rate"),
    };
    let mut breaker = CircuitBreakerConfig::from_thresholds(
        failure_rate,
        settings.count("circuit_breaker.consecutive_failures"),
    );
    let slow = settings.duration("circuit_breaker.slow_calls.duration_threshold");
    if let Some((threshold, rate)) =
        slow.zip(settings.number("circuit_breaker.slow_calls.rate_threshold"))
    {
        breaker = breaker.slow_calls(threshold, rate);
    }
    match settings.value("circuit_breaker.window") {
        Some(Value::Count(calls)) => breaker = breaker.window(Window::calls(*calls)),
        Some(Value::Duration(duration)) => breaker = breaker.window(Window::time(*duration)),
        _ => {}
    }
    if let Some(calls) = settings.count("circuit_breaker.min_calls") {
        breaker = breaker.min_calls(calls);
    }
    let (min, max) = (Duration::from_secs(5), Duration::from_secs(60));
    breaker = match settings.duration("circuit_breaker.open_duration") {
        Some(duration) => breaker.open_duration(duration),
        None => {
            let path = "circuit_breaker.open_duration";
            breaker.open_backoff(read_backoff(settings, path, (min, max), Jitter::Equal))
        }
    };
    if let Some(calls) = settings.count("circuit_breaker.half_open.calls") {
        breaker = breaker.half_open(HalfOpen::Calls(calls));
    }
    if let Some(step_interval) = settings.duration("circuit_breaker.half_open.ramp") {
        breaker = breaker.half_open(HalfOpen::Ramp(step_interval));
    }
    if let Some(timeout) = settings.duration("circuit_breaker.half_open_timeout") {
        breaker = breaker.half_open_timeout(timeout);
    }
    if let Some(max) = settings.duration("circuit_breaker.max_retry_after") {
        breaker = breaker.max_retry_after(max);
    }
    match settings.enum_value("circuit_breaker.on_cancel") {
        Some("success") => breaker.on_cancel(OnCancel::Success),
        Some("failure") => breaker.on_cancel(OnCancel::Failure),
        _ => breaker,
    }
}

fn rate_limit(settings: &SettingsMap) -> RateLimiterConfig {
    let permits = settings.count("rate_limit.permits").unwrap_or_default();
    let period = settings.duration("rate_limit.period");
    let mut limit = RateLimiterConfig::per(permits, period.unwrap_or(Duration::from_secs(1)));
    if let Some(burst) = settings.count("rate_limit.burst") {
        limit = limit.burst(burst);
    }
    if let Some(wait) = settings.duration("rate_limit.max_wait") {
        limit = limit.max_wait(wait);
    }
    match settings.enum_value("rate_limit.kind") {
        Some("sliding_window") => limit.sliding_window(),
        _ => limit,
    }
}

fn bulkhead(settings: &SettingsMap) -> BulkheadConfig {
    let max_concurrent_calls = settings
        .count("bulkhead.max_concurrent_calls")
        .unwrap_or_default();
    let mut bulkhead = BulkheadConfig::max_concurrent_calls(max_concurrent_calls as usize);
    if let Some(max_queued) = settings.count("bulkhead.max_queued") {
        bulkhead = bulkhead.max_queued(max_queued as usize);
    }
    if let Some(wait) = settings.duration("bulkhead.max_wait") {
        bulkhead = bulkhead.max_wait(wait);
    }
    match settings.enum_value("bulkhead.order") {
        Some("lifo") => bulkhead.lifo(),
        _ => bulkhead,
    }
}

fn throttle(settings: &SettingsMap) -> ThrottleConfig {
    let mut throttle = ThrottleConfig::default();
    if let Some(factor) = settings.number("throttle.factor") {
        throttle = throttle.factor(factor);
    }
    if let Some(window) = settings.duration("throttle.window") {
        throttle = throttle.window(window);
    }
    if let Some(calls) = settings.count("throttle.min_calls") {
        throttle = throttle.min_calls(calls);
    }
    match settings.value("throttle.per_criticality") {
        Some(Value::Bool(false)) => throttle.ignore_criticality(),
        _ => throttle,
    }
}

fn load_shed(
    settings: &SettingsMap,
    diagnostics: &mut DiagnosticCollector<'_>,
) -> LoadShedderConfig {
    if let Some(limit) = settings.count("load_shed.max_in_flight") {
        if settings.is_enabled("load_shed.interval") {
            let interval = &settings.by_path["load_shed.interval"];
            let message = "applies only to \"target_delay\"; remove it or set it to false";
            diagnostics.report_at(interval.span.start, &interval.full_path, message);
        }
        return LoadShedderConfig::in_flight(limit as usize);
    }
    let target = settings
        .duration("load_shed.target_delay")
        .unwrap_or_default();
    let mut codel = CodelConfig::target(target);
    if let Some(interval) = settings.duration("load_shed.interval") {
        codel = codel.interval(interval);
    }
    LoadShedderConfig::QueueDelay(codel)
}

fn adaptive(settings: &SettingsMap) -> AdaptiveLimiterConfig {
    let count = |key: &str, default| settings.count(key).map_or(default, |count| count as usize);
    let (min, max) = (
        count("adaptive_concurrency.min_limit", 4),
        count("adaptive_concurrency.max_limit", 200),
    );
    let mut limit = match settings.enum_value("adaptive_concurrency.algorithm") {
        Some("aimd") => AdaptiveLimiterConfig::aimd(),
        Some("gradient2") => AdaptiveLimiterConfig::gradient2(),
        _ => AdaptiveLimiterConfig::vegas(),
    }
    .limit_range(min..=max)
    .initial_limit(count("adaptive_concurrency.initial_limit", 20));
    if let Some(window) = settings.duration("adaptive_concurrency.window") {
        limit = limit.window(window);
    }
    if let Some(rate) = settings.number("adaptive_concurrency.failure_rate") {
        limit = limit.failure_rate(rate);
    }
    match settings.duration("adaptive_concurrency.latency_threshold") {
        Some(threshold) => limit.latency_threshold(threshold),
        None => limit,
    }
}

fn hedge(settings: &SettingsMap) -> HedgeConfig {
    let mut hedge = match settings.number("hedge.quantile") {
        Some(quantile) => HedgeConfig::quantile(quantile),
        None => HedgeConfig::delay(settings.duration("hedge.delay").unwrap_or_default()),
    };
    if let Some(delay) = settings.duration("hedge.min_delay") {
        hedge = hedge.min_delay(delay);
    }
    if let Some(max_attempts) = settings.count("hedge.max_attempts") {
        hedge = hedge.max_attempts(max_attempts);
    }
    match budget(settings, "hedge.budget") {
        BudgetSetting::Unspecified => hedge,
        BudgetSetting::Unlimited => hedge.no_budget(),
        BudgetSetting::Limited(budget) => hedge.budget(budget),
    }
}
