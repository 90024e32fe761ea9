//! Tests for insertion, lookup and removal, and their errors.

use super::*;
use crate::{BulkheadConfig, CircuitBreakerConfig};

#[test]
fn pipeline_is_found_by_name_until_removed() {
    let registry = Registry::new();
    insert(&registry, builder());
    insert(&registry, Pipeline::builder("billing"));
    assert_eq!(registry.names(), ["billing".into(), "inventory".into()]);

    let found = registry
        .clone()
        .get("inventory")
        .expect("the pipeline is registered");
    assert_eq!(found.name(), "inventory");
    assert!(registry.remove("inventory").is_some());
    assert!(registry.get("inventory").is_none());
    assert!(registry.remove("inventory").is_none());
}

#[test]
fn duplicate_name_is_rejected() {
    let registry = Registry::new();
    insert(&registry, builder());
    let error = registry.insert(builder()).expect_err("the name is in use");
    assert_eq!(error, RegistryError::AlreadyExists("inventory".into()));
    assert_eq!(
        error.to_string(),
        "pipeline \"inventory\" already exists in the registry"
    );
}

#[test]
fn update_of_unknown_pipeline_fails() {
    let error = Registry::new()
        .update(builder())
        .expect_err("the registry is empty");
    assert_eq!(error, RegistryError::NotFound("inventory".into()));
}

#[tokio::test(start_paused = true)]
async fn invalid_policies_leave_registry_unchanged() {
    let registry = Registry::new();
    let pipeline = insert(
        &registry,
        builder().circuit_breaker(CircuitBreakerConfig::consecutive_failures(1)),
    );
    let bad = builder()
        .circuit_breaker(CircuitBreakerConfig::consecutive_failures(9))
        .bulkhead(BulkheadConfig::max_concurrent_calls(0));
    let error = registry
        .update(bad)
        .expect_err("a bulkhead without permits is invalid");
    assert!(matches!(error, RegistryError::Pipeline(..)), "{error}");

    fail(&pipeline).await.expect_err("the service is down");
    assert!(
        reject_reason(call(&pipeline).await).is_some(),
        "one failure should still open the breaker"
    );

    let bad = Pipeline::builder("new").timeout(ms(0));
    registry.insert(bad).expect_err("a zero timeout is invalid");
    assert!(registry.get("new").is_none());
}
