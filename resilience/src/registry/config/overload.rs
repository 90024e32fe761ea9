//! Makes the policies against overload, and hedges, of settings.

use super::pipelines::{BudgetSetting, budget};
use super::settings::{SettingsMap, Value};
use crate::adaptive::AdaptiveLimiterConfig;
use crate::hedge::HedgeConfig;
use crate::shed::{CodelConfig, LoadShedderConfig};
use crate::throttle::ThrottleConfig;

pub(super) fn throttle(settings: &SettingsMap) -> ThrottleConfig {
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
    match settings.value("throttle.by_class") {
        Some(Value::Bool(false)) => throttle.ignore_criticality(),
        _ => throttle,
    }
}

pub(super) fn load_shed(settings: &SettingsMap) -> LoadShedderConfig {
    if let Some(limit) = settings.count("load_shed.in_flight") {
        return LoadShedderConfig::in_flight(limit as usize);
    }
    let target = settings.duration("load_shed.target").unwrap_or_default();
    let mut codel = CodelConfig::target(target);
    if let Some(interval) = settings.duration("load_shed.interval") {
        codel = codel.interval(interval);
    }
    LoadShedderConfig::QueueDelay(codel)
}

pub(super) fn adaptive(settings: &SettingsMap) -> AdaptiveLimiterConfig {
    let count = |key: &str, default| settings.count(key).map_or(default, |count| count as usize);
    let (min, max) = (
        count("adaptive_concurrency.min", 4),
        count("adaptive_concurrency.max", 200),
    );
    let mut limit = match settings.enum_value("adaptive_concurrency.algorithm") {
        Some("aimd") => AdaptiveLimiterConfig::aimd(),
        Some("gradient2") => AdaptiveLimiterConfig::gradient2(),
        _ => AdaptiveLimiterConfig::vegas(),
    }
    .limit_range(min..=max)
    .initial_limit(count("adaptive_concurrency.initial", 20));
    if let Some(window) = settings.duration("adaptive_concurrency.window") {
        limit = limit.window(window);
    }
    if let Some(rate) = settings.number("adaptive_concurrency.failure_rate") {
        limit = limit.failure_rate(rate);
    }
    match settings.duration("adaptive_concurrency.slow") {
        Some(threshold) => limit.latency_threshold(threshold),
        None => limit,
    }
}

pub(super) fn hedge(settings: &SettingsMap) -> HedgeConfig {
    let mut hedge = match settings.number("hedge.quantile") {
        Some(quantile) => HedgeConfig::quantile(quantile),
        None => HedgeConfig::delay(settings.duration("hedge.after").unwrap_or_default()),
    };
    if let Some(delay) = settings.duration("hedge.min") {
        hedge = hedge.min_delay(delay);
    }
    if let Some(max_attempts) = settings.count("hedge.attempts") {
        hedge = hedge.max_attempts(max_attempts);
    }
    match budget(settings, "hedge.budget") {
        BudgetSetting::Unspecified => hedge,
        BudgetSetting::Unlimited => hedge.no_budget(),
        BudgetSetting::Limited(budget) => hedge.budget(budget),
    }
}
