//! Tests for the inheritance of settings from sets of defaults.

use super::*;
use crate::breaker::CircuitBreakerConfig;
use crate::bulkhead::BulkheadConfig;
use crate::retry::RetryConfig;

fn shop_builder() -> PipelineBuilder {
    Pipeline::builder("shop")
}

#[test]
fn instance_overrides_extended_set_which_overrides_default() {
    let text = r#"
        [defaults.default]
        timeout = "9s"
        retry = { max_attempts = 2, backoff = "10ms", max_elapsed = "5s" }
        [defaults.batch]
        retry = { max_attempts = 8, backoff = "20ms" }
        bulkhead = { max_concurrent_calls = 2 }
        [instances.shop]
        extends = "batch"
        retry = { max_attempts = 9 }
        idempotent = false
    "#;

    let expected = shop_builder()
        .timeout(secs(9))
        .non_idempotent()
        .retry(
            RetryConfig::constant(ms(20))
                .max_attempts(9)
                .max_elapsed(secs(5)),
        )
        .bulkhead(BulkheadConfig::max_concurrent_calls(2));
    assert_eq!(parse_shop(text), expected);
}

#[test]
fn instance_without_extends_inherits_default_set() {
    let text = "[defaults.default]\ntimeout = \"9s\"\n[defaults.other]\ntimeout = \"1s\"\n\
                [instances.shop]";
    assert_eq!(parse_shop(text), shop_builder().timeout(secs(9)));
}

#[test]
fn false_disables_inherited_setting() {
    let text = r#"
        [defaults.default]
        timeout = "9s"
        retry = { max_attempts = 2, max_elapsed = "5s" }
        circuit_breaker = { consecutive_failures = 3 }
        [instances.shop]
        timeout = false
        retry = { max_elapsed = false }
        idempotent = false
        circuit_breaker = false
    "#;

    let expected = shop_builder()
        .non_idempotent()
        .retry(RetryConfig::exponential(ms(50)..=secs(1)).max_attempts(2));
    assert_eq!(parse_shop(text), expected);
}

#[test]
fn re_enabled_policy_uses_built_in_defaults() {
    let text = r#"
        [defaults.default.retry]
        max_attempts = 2
        [defaults.careful]
        retry = false
        [instances.shop]
        extends = "careful"
        retry = { backoff = "20ms" }
        idempotent = false
    "#;
    assert_eq!(
        parse_shop(text),
        shop_builder()
            .non_idempotent()
            .retry(RetryConfig::constant(ms(20)))
    );
}

#[test]
fn scalar_and_table_forms_replace_each_other() {
    let text = |set: &str, own: &str| {
        format!(
            "[defaults.default.circuit_breaker]\nopen_duration = {set}\n\
             [instances.shop.circuit_breaker]\nopen_duration = {own}\n"
        )
    };

    let table = "{ max = \"20s\" }";
    assert_eq!(
        parse_shop(&text(table, "\"7s\"")),
        shop_builder()
            .circuit_breaker(CircuitBreakerConfig::failure_rate(0.5).open_duration(secs(7)))
    );
    assert_eq!(
        parse_shop(&text("\"7s\"", table)),
        parse_shop(&text("{}", table)),
        "a table should fully replace an inherited scalar"
    );
}
