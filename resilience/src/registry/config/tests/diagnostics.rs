//! Tests for the locations and messages of configuration diagnostics.

use super::*;
use crate::registry::config::MAX_FILE_SIZE;

/// One invalid pipeline per line, with `;` between its settings. The error is expected at the first
/// key of the line, followed by the comment if there is one.
const INVALID_SETTINGS: &str = r#"
timeout = "0s"
retry.max_attempts = 0
retry.max_elapsed = "0s"
retry.budget.ratio = 2
retry.budget = { ratio = 0, min_per_second = 0 }
retry.backoff = { min = "0s" } # .min
retry.backoff.max = "1ms"
retry.backoff.factor = nan
circuit_breaker.failure_rate = 0
circuit_breaker.failure_rate = 1.01
circuit_breaker.failure_rate = false
circuit_breaker.consecutive_failures = 0
circuit_breaker.window = "0s"
circuit_breaker.window = 0
circuit_breaker.window = 1_000_001
circuit_breaker = { window = 5, min_calls = 9 } # .min_calls
circuit_breaker.open_duration = "0s"
circuit_breaker.half_open = { calls = 0 }
rate_limit.permits = 0
rate_limit = { permits = 1, period = "0s" } # .period
rate_limit = { permits = 1, burst = 0 } # .burst
bulkhead.max_concurrent_calls = 0
bulkhead = { max_concurrent_calls = 1, max_queued = 3 } # .max_queued
bulkhead = { max_concurrent_calls = 1, max_wait = "1s" } # .max_wait
bulkhead = { max_concurrent_calls = 1, order = "lifo" } # .order
circuit_breaker.slow_calls = {duration_threshold = "0s", rate_threshold = 1} # .duration_threshold
circuit_breaker.slow_calls = { duration_threshold = "1s", rate_threshold = 0 } # .rate_threshold
circuit_breaker.min_calls = 0
circuit_breaker.open_duration.min = "0s"
circuit_breaker.open_duration.max = "1s"
circuit_breaker.open_duration.factor = 0.5
circuit_breaker.half_open = { ramp = "0s" }
circuit_breaker.half_open = { calls = 3, ramp = "1s" }
circuit_breaker.half_open = {}
circuit_breaker.half_open_timeout = "0s"
rate_limit = { kind = "sliding_window", permits = 9, burst = 9 } # .burst
rate_limit = { kind = "sliding_window", permits = 100_001 } # .permits
bulkhead = { max_concurrent_calls = 1, max_queued = 1_000_001, max_wait = "1s" } # .max_queued
attempt_timeout = "0s"
retry.max_attempts = 101
throttle.factor = 0.5
throttle.window = "0s"
load_shed = {}
load_shed = { target_delay = "5ms", max_in_flight = 3 }
load_shed.target_delay = "5ms"
load_shed = { max_in_flight = 3, interval = "1s" } # .interval
load_shed.max_in_flight = 0
load_shed = {target_delay="5ms", interval="1ms"}; rate_limit={permits=5, max_wait="1s"} # .interval
adaptive_concurrency = {}
adaptive_concurrency = { algorithm = "vegas", min_limit = 0 } # .min_limit
adaptive_concurrency = { algorithm = "vegas", max_limit = 3 } # .max_limit
adaptive_concurrency = { algorithm = "vegas", initial_limit = 1 } # .initial_limit
adaptive_concurrency = { algorithm = "vegas", window = "0s" } # .window
adaptive_concurrency = { algorithm = "vegas", failure_rate = 0 } # .failure_rate
adaptive_concurrency = { algorithm = "vegas", latency_threshold = "1s" } # .latency_threshold
hedge = {}
hedge = { delay = "1s", quantile = 0.9 }
hedge = { quantile = 0.9, max_attempts = 9 } # .max_attempts
hedge = { quantile = 0.9, min_delay = "0s" } # .min_delay
hedge = { quantile = 0.9, budget = { ratio = 2 } } # .budget.ratio
hedge = { quantile = 0.9, budget = { ratio = 0, min_per_second = 0 } } # .budget
hedge.delay = "0s"
hedge.quantile = 1
hedge = { quantile = 0.9, budget = {} }; retry = {} # .budget
bulkhead = { max_queued = 4 }
rate_limit = {}
circuit_breaker.slow_calls = { rate_threshold = 1 }
circuit_breaker.half_open = [3, false]
attempt_timeout = "3s"; timeout = "2s"
"#;

#[test]
fn invalid_setting_is_reported_at_its_key() {
    for line in INVALID_SETTINGS.trim().lines() {
        let (key, _) = line.split_once(" = ").unwrap();
        let (settings, child) = line.split_once(" # ").unwrap_or((line, ""));
        let settings = settings.replace(';', "\n");
        let error = error_for(&format!("[instances.a]\nidempotent = true\n{settings}"));
        let expected = format!("test.toml: instances.a.{key}{child}: ");
        assert!(error.starts_with(&expected), "{line}: {error}");
    }
}

#[test]
fn type_mismatch_reports_location_and_expected_type() {
    let duration = "a duration such as \"250ms\" or false";
    let count = "an integer from 0 to 4294967295";
    for (key, value, expected) in [
        ("timeout", "\"5\"", duration),
        ("timeout", "-1", duration),
        ("timeout", "true", duration),
        ("timeout", "\"10000000000ms\"", duration),
        ("timeout", &format!("{:?}", "1s ".repeat(100)), duration),
        ("timeout", "[\"1s\"]", "a single value or a table"),
        ("timeout", "1979-05-27", "a duration such as \"250ms\""),
        ("retry", "true", "a table or false"),
        ("retry.max_attempts", "-3", count),
        ("retry.max_attempts", "3.0", count),
        ("retry.max_attempts", "4294967296", count),
        ("retry.max_attempts", "false", count),
        ("retry.backoff.factor", "\"2\"", "a number or false"),
        ("idempotent", "\"yes\"", "a boolean"),
        ("bulkhead.order", "\"random\"", "`fifo` or `lifo`"),
        ("bulkhead.order", "{ lifo = {} }", "a string"),
    ] {
        let error = error_for(&format!("[instances.a]\n{key} = {value}\n"));
        let start = format!("test.toml:2:{}: instances.a.{key}: ", key.len() + 4);
        let end = format!("expected {expected}");
        assert!(
            error.starts_with(&start) && error.ends_with(&end),
            "{error}"
        );
    }
}

#[test]
fn errors_name_the_file_key_and_remedy() {
    for (text, expected) in [
        (
            "[instances.\"größer\"]\nretry = { backoff = \"1µs\", \"ä\" = 1 }",
            ":2:28: instances.größer.retry.ä: unknown field `ä`, expected one of `max_attempts`",
        ),
        (
            "[instances.a]\n\"retry.max_attempts\" = 5",
            ":2:1: instances.a.retry.max_attempts: unknown field",
        ),
        ("[instnces.a]", ":1:2: instnces: unknown field"),
        ("[defaults.default]", ":1:1: missing field `instances`"),
        (
            "instances = 1",
            ":1:13: instances: invalid type: integer `1`, expected a table",
        ),
        (
            "instances.a = 5",
            ":1:15: instances.a: invalid type: integer `5`, expected a table",
        ),
        (
            "[instances.\"\"]",
            ": instances: pipeline name must not be empty",
        ),
        (
            "defaults.unused.retry = 7\n[instances]",
            ":1:25: defaults.unused.retry: invalid type",
        ),
        (
            "defaults.a.extends = \"a\"\n[instances]",
            ": defaults.a.extends: only an instance",
        ),
        (
            "instances.a.extends = \"fast\"\n[defaults.slow]",
            ": instances.a.extends: unknown set \"fast\", expected one of [\"slow\"]",
        ),
        (
            "defaults.default.timeout = \"0s\"\n[instances.a]",
            ": defaults.default.timeout: must be greater than zero (inherited by \
             instances.a)",
        ),
        (
            "defaults.default.timeout = \"1s\"\ninstances.a.timeout = \"0s\"",
            ": instances.a.timeout: must be greater than zero",
        ),
        (
            "instances.a = { retry = {}, attempt_timeout = \"1s\" }",
            ": instances.a.idempotent: required because",
        ),
    ] {
        let error = error_for(text);
        assert!(
            error.starts_with(&format!("test.toml{expected}")),
            "{error}"
        );
    }
}

#[test]
fn long_keys_and_values_are_shortened() {
    let long = "ü".repeat(5_000);
    let error = error_for(&format!("[instances.\"{long}\"]\ntimeout = \"{long}\"\n"));
    assert!(error.chars().count() < 1_000, "{error}");
    assert!(
        error.contains(".timeout: ") && error.ends_with("or false"),
        "{error}"
    );
}

#[test]
fn oversized_empty_and_unknown_format_files_are_rejected() {
    let registry = Registry::new();
    let large = "#".repeat(10_000_000);
    let error = registry
        .load_str("test.toml", &large)
        .expect_err("the input is too large");
    let expected =
        format!("test.toml: configuration file exceeds the limit of {MAX_FILE_SIZE} bytes");
    assert_eq!(error.to_string(), expected);

    for empty in ["", " \n\n"] {
        let error = registry
            .load_str("test.toml", empty)
            .expect_err("the input is empty");
        assert_eq!(error.to_string(), "test.toml: configuration file is empty");
    }

    for name in ["test.yaml", "test", "toml"] {
        let error = registry
            .load_str(name, "a: 1")
            .expect_err("the extension is unsupported");
        assert_eq!(
            error.to_string(),
            format!("{name}: unknown configuration format; use a .toml or .json extension")
        );
    }
}
