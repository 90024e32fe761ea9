//! Tests for the locations and messages of configuration diagnostics.

use super::*;
use crate::registry::config::{MAX_DIAGNOSTICS, MAX_FILE_SIZE};

#[test]
fn all_diagnostics_are_reported_at_once() {
    let text = r#"[defaults.default]
timeout = 5
retry.max_attempts = 0

[instances.inventory]
extends = "fast"
retry.attemps = 3
bulkhead = { max_queued = 4 }

[instances.billing.circuit_breaker]
failure_rate = 1.5
window = "ten"

[instances.shipping]
attempt_timeout = "3s"
timeout = "2s"

[instnces.typo]
"#;
    let expected = [
        "2:11: defaults.default.timeout: expected a duration such as \"250ms\" or false, found 5",
        "3:22: defaults.default.retry.max_attempts: retry `max_attempts` includes the first \
         attempt and must be at least 1, found 0",
        "6:11: instances.inventory.extends: expected the name of a set in defaults: \"default\", \
         found \"fast\"",
        "7:7: instances.inventory.retry.attemps: unknown key; expected one of: max_attempts, \
         backoff, max_elapsed, budget, max_retry_after",
        "8:1: instances.inventory.bulkhead: missing required key \"max_concurrent_calls\"",
        "12:10: instances.billing.circuit_breaker.window: expected a duration such as \"250ms\" \
         or a non-negative integer, found \"ten\"",
        "14:12: instances.shipping.idempotent: required because an attempt that exceeds the \
         attempt_timeout of 3s has an unknown outcome; set to true if calls are safe to execute \
         twice, or to false to retry only refused attempts",
        "15:19: instances.shipping.attempt_timeout: attempt_timeout (3s) must be shorter than \
         timeout (2s), found \"3s\"",
        "18:2: instnces: unknown key; expected one of: defaults, instances",
    ];
    let expected: Vec<_> = expected
        .iter()
        .map(|line| format!("test.toml:{line}"))
        .collect();
    assert_eq!(diagnostics_for(text), expected);
}

/// Invalid settings for instance `a`, each with the path of its diagnostic. `@` marks the expected
/// column.
const INVALID_SETTINGS: &[(&str, &str)] = &[
    ("timeout = @\"0s\"", "timeout"),
    ("retry.max_attempts = @0", "retry.max_attempts"),
    ("retry.max_elapsed = @\"0s\"", "retry.max_elapsed"),
    ("retry.budget.ratio = @2", "retry.budget.ratio"),
    (
        "retry.@budget = { ratio = 0, min_per_second = 0 }",
        "retry.budget",
    ),
    ("retry.backoff = { min = @\"0s\" }", "retry.backoff.min"),
    ("retry.backoff.max = @\"1ms\"", "retry.backoff.max"),
    ("retry.backoff.factor = @nan", "retry.backoff.factor"),
    (
        "circuit_breaker.failure_rate = @0",
        "circuit_breaker.failure_rate",
    ),
    (
        "circuit_breaker.failure_rate = @1.01",
        "circuit_breaker.failure_rate",
    ),
    (
        "circuit_breaker.failure_rate = @false",
        "circuit_breaker.failure_rate",
    ),
    (
        "circuit_breaker.consecutive_failures = @0",
        "circuit_breaker.consecutive_failures",
    ),
    ("circuit_breaker.window = @\"0s\"", "circuit_breaker.window"),
    ("circuit_breaker.window = @0", "circuit_breaker.window"),
    (
        "circuit_breaker.window = @1_000_001",
        "circuit_breaker.window",
    ),
    (
        "circuit_breaker = { window = 5, min_calls = @9 }",
        "circuit_breaker.min_calls",
    ),
    (
        "circuit_breaker.open_duration = @\"0s\"",
        "circuit_breaker.open_duration",
    ),
    (
        "circuit_breaker.@half_open = { calls = 0 }",
        "circuit_breaker.half_open",
    ),
    ("rate_limit.permits = @0", "rate_limit.permits"),
    (
        "rate_limit = { permits = 1, period = @\"0s\" }",
        "rate_limit.period",
    ),
    (
        "rate_limit = { permits = 1, burst = @0 }",
        "rate_limit.burst",
    ),
    (
        "bulkhead.max_concurrent_calls = @0",
        "bulkhead.max_concurrent_calls",
    ),
    (
        "bulkhead = { max_concurrent_calls = 1, max_queued = @3 }",
        "bulkhead.max_queued",
    ),
    (
        "bulkhead = { max_concurrent_calls = 1, max_wait = @\"1s\" }",
        "bulkhead.max_wait",
    ),
    (
        "bulkhead = { max_concurrent_calls = 1, order = @\"lifo\" }",
        "bulkhead.order",
    ),
    (
        "circuit_breaker.slow_calls = { duration_threshold = @\"0s\", rate_threshold = 0.5 }",
        "circuit_breaker.slow_calls.duration_threshold",
    ),
    (
        "circuit_breaker.slow_calls = { duration_threshold = \"1s\", rate_threshold = @0 }",
        "circuit_breaker.slow_calls.rate_threshold",
    ),
    (
        "circuit_breaker.min_calls = @0",
        "circuit_breaker.min_calls",
    ),
    (
        "circuit_breaker.open_duration.min = @\"0s\"",
        "circuit_breaker.open_duration.min",
    ),
    (
        "circuit_breaker.open_duration.max = @\"1s\"",
        "circuit_breaker.open_duration.max",
    ),
    (
        "circuit_breaker.open_duration.factor = @0.5",
        "circuit_breaker.open_duration.factor",
    ),
    (
        "circuit_breaker.@half_open = { ramp = \"0s\" }",
        "circuit_breaker.half_open",
    ),
    (
        "circuit_breaker.@half_open = { calls = 3, ramp = \"1s\" }",
        "circuit_breaker.half_open",
    ),
    (
        "circuit_breaker.@half_open = {}",
        "circuit_breaker.half_open",
    ),
    (
        "circuit_breaker.half_open_timeout = @\"0s\"",
        "circuit_breaker.half_open_timeout",
    ),
    (
        "rate_limit = { kind = \"sliding_window\", permits = 9, burst = @9 }",
        "rate_limit.burst",
    ),
    (
        "rate_limit = { kind = \"sliding_window\", permits = @100_001 }",
        "rate_limit.permits",
    ),
    (
        "bulkhead = { max_concurrent_calls = 1, max_queued = @1_000_001, max_wait = \"1s\" }",
        "bulkhead.max_queued",
    ),
    ("attempt_timeout = @\"0s\"", "attempt_timeout"),
    ("retry.max_attempts = @101", "retry.max_attempts"),
    ("throttle.factor = @0.5", "throttle.factor"),
    ("throttle.window = @\"0s\"", "throttle.window"),
    ("@load_shed = {}", "load_shed"),
    (
        "@load_shed = { target_delay = \"5ms\", max_in_flight = 3 }",
        "load_shed",
    ),
    (
        "load_shed.target_delay = @\"5ms\"",
        "load_shed.target_delay",
    ),
    (
        "load_shed = { max_in_flight = 3, interval = @\"1s\" }",
        "load_shed.interval",
    ),
    ("@\"retry.max_attempts\" = 5", "retry.max_attempts"),
    ("load_shed.max_in_flight = @0", "load_shed.max_in_flight"),
    (
        "load_shed = { target_delay = \"5ms\", interval = @\"1ms\" }\n\
         rate_limit = { permits = 5, max_wait = \"1s\" }",
        "load_shed.interval",
    ),
    ("@adaptive_concurrency = {}", "adaptive_concurrency"),
    (
        "adaptive_concurrency = { algorithm = \"vegas\", min_limit = @0 }",
        "adaptive_concurrency.min_limit",
    ),
    (
        "adaptive_concurrency = { algorithm = \"vegas\", max_limit = @3 }",
        "adaptive_concurrency.max_limit",
    ),
    (
        "adaptive_concurrency = { algorithm = \"vegas\", initial_limit = @1 }",
        "adaptive_concurrency.initial_limit",
    ),
    (
        "adaptive_concurrency = { algorithm = \"vegas\", window = @\"0s\" }",
        "adaptive_concurrency.window",
    ),
    (
        "adaptive_concurrency = { algorithm = \"vegas\", failure_rate = @0 }",
        "adaptive_concurrency.failure_rate",
    ),
    (
        "adaptive_concurrency = { algorithm = \"vegas\", latency_threshold = @\"1s\" }",
        "adaptive_concurrency.latency_threshold",
    ),
    ("@hedge = {}\nidempotent = true", "hedge"),
    (
        "@hedge = { delay = \"1s\", quantile = 0.9 }\nidempotent = true",
        "hedge",
    ),
    (
        "hedge = { quantile = 0.9, max_attempts = @9 }\nidempotent = true",
        "hedge.max_attempts",
    ),
    (
        "@hedge = { quantile = 0.9, min_delay = \"0s\" }\nidempotent = true",
        "hedge",
    ),
    (
        "hedge = { quantile = 0.9, budget = { ratio = @2 } }\nidempotent = true",
        "hedge.budget.ratio",
    ),
    (
        "hedge = { quantile = 0.9, @budget = { ratio = 0, min_per_second = 0 } }\n\
         idempotent = true",
        "hedge.budget",
    ),
    ("hedge.delay = @\"0s\"\nidempotent = true", "hedge.delay"),
    ("hedge.quantile = @1\nidempotent = true", "hedge.quantile"),
    (
        "hedge = { quantile = 0.9, @budget = {} }\nretry = {}\nidempotent = true",
        "hedge.budget",
    ),
];

#[test]
fn invalid_policy_setting_is_reported_at_its_location() {
    for (marked, path) in INVALID_SETTINGS {
        let column = marked.find('@').expect("the setting has an @ marker") + 1;
        let setting = marked.replace('@', "");
        let found = diagnostics_for(&format!("[instances.a]\n{setting}\n"));
        let expected = format!("test.toml:2:{column}: instances.a.{path}: ");
        let is_reported = found.len() == 1 && found[0].starts_with(&expected);
        assert!(is_reported, "{setting}: {found:#?}");
    }
}

#[test]
fn type_mismatch_reports_expected_type() {
    for (setting, expected) in [
        (
            "timeout = \"5\"",
            "a duration such as \"250ms\" or false, found \"5\"",
        ),
        (
            "timeout = -1",
            "a duration such as \"250ms\" or false, found -1",
        ),
        (
            "timeout = true",
            "a duration such as \"250ms\" or false, found true",
        ),
        (
            "timeout = [\"1s\"]",
            "a duration such as \"250ms\" or false, found [\"1s\"]",
        ),
        (
            "timeout = 1979-05-27",
            "a duration such as \"250ms\" or false, found 1979-05-27",
        ),
        (
            "timeout = { delay = \"1s\" }",
            "a duration such as \"250ms\" or false, found a table",
        ),
        ("retry = true", "a table or false, found true"),
        (
            "retry.max_attempts = -3",
            "a non-negative integer, found -3",
        ),
        (
            "retry.max_attempts = 3.0",
            "a non-negative integer, found 3.0",
        ),
        (
            "retry.max_attempts = 4294967296",
            "a non-negative integer, found 4294967296",
        ),
        (
            "retry.max_attempts = false",
            "a non-negative integer, found false",
        ),
        ("idempotent = \"yes\"", "true or false, found \"yes\""),
        (
            "bulkhead = { max_concurrent_calls = 1, order = \"random\" }",
            "\"fifo\" or \"lifo\", found \"random\"",
        ),
    ] {
        let found = diagnostics_for(&format!("[instances.a]\n{setting}\n"));
        let expected = format!("expected {expected}");
        assert!(
            found.len() == 1 && found[0].ends_with(&expected),
            "{setting}: {found:#?}"
        );
    }
}

#[test]
fn error_in_default_set_is_reported_once_even_if_unused() {
    let text = "[defaults.default]\ntimeout = \"0s\"\n[defaults.unused]\nretry = 7\n\
                [instances.a]\n[instances.b]\n";
    assert_eq!(
        diagnostics_for(text),
        [
            "test.toml:2:11: defaults.default.timeout: timeout duration must be greater than zero, \
             found \"0s\"",
            "test.toml:4:9: defaults.unused.retry: expected a table or false, found 7",
        ]
    );
}

#[test]
fn non_table_sections_are_reported() {
    assert_eq!(
        diagnostics_for("defaults = 1\ninstances = \"none\"\n"),
        [
            "test.toml:1:12: defaults: expected a table, found 1",
            "test.toml:2:13: instances: expected a table, found \"none\"",
        ]
    );
    let expected = "test.toml:2:6: instances.shop: expected a table, found 5";
    assert_eq!(diagnostics_for("[instances]\nshop=5\n"), [expected]);
    let expected = "test.toml:1:1: instances: missing required table of pipelines";
    assert_eq!(diagnostics_for("[defaults.default]\n"), [expected]);
}

#[test]
fn columns_count_characters() {
    let found =
        diagnostics_for("[instances.\"größer\"]\nretry = { \"ä\" = 1, max_attempts = \"ü\" }\n");
    assert!(found[0].starts_with("test.toml:2:11: instances.größer.retry.ä: unknown"));
    let expected = "test.toml:2:35: instances.größer.retry.max_attempts: expected";
    assert!(found[1].starts_with(expected));
}

#[test]
fn diagnostics_beyond_maximum_are_only_counted() {
    let lines = (0..MAX_DIAGNOSTICS + 5).map(|index| format!("k{index} = 1\n"));
    let found = diagnostics_for(&format!("[instances.a]\n{}", lines.collect::<String>()));
    assert_eq!(found.len(), MAX_DIAGNOSTICS + 1);
    assert_eq!(found[MAX_DIAGNOSTICS], "test.toml: and 5 more");
}

#[test]
fn long_values_are_truncated() {
    let long = "x".repeat(5_000);
    let found = diagnostics_for(&format!("[instances.a]\ntimeout = \"{long}\"\n"));
    assert!(
        found[0].len() < 200 && found[0].ends_with("xx.."),
        "{found:?}"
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
