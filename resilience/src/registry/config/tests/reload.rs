//! Tests for reloading a configuration file.

use super::*;
use crate::breaker::BreakerState;
use crate::registry::RegistryError;

const BEFORE: &str = r#"
[defaults.default]
timeout = "2s"
[instances.inventory]
circuit_breaker = { consecutive_failures = 2, open_duration = "5s" }
[instances.billing]
"#;

#[test]
fn first_load_adds_all_pipelines() {
    let registry = Registry::new();
    assert_eq!(
        load(&registry, BEFORE).to_string(),
        "+ billing\n+ inventory"
    );
    assert!(load(&registry, BEFORE).is_empty());
    assert!(load(&registry, &BEFORE.replace("\"2s\"", "\"2000ms\"")).is_empty());

    load(&registry, "instances.shop.throttle.factor = 2");
    assert!(load(&registry, "instances.shop.throttle.factor = 2.0").is_empty());
}

#[test]
fn reload_reports_each_changed_setting() {
    let registry = Registry::new();
    load(&registry, BEFORE);

    let after = r#"
[defaults.default]
timeout = "3s"
[instances.inventory]
circuit_breaker = { consecutive_failures = 4 }
retry = { max_attempts = 5 }
idempotent = true
[instances.shipping]
"#;

    let expected = "- billing\n\
                    inventory: circuit_breaker.consecutive_failures: 2 -> 4\n\
                    inventory: circuit_breaker.open_duration: \"5s\" -> unset\n\
                    inventory: idempotent: unset -> true\n\
                    inventory: retry: unset -> on\n\
                    inventory: retry.max_attempts: unset -> 5\n\
                    inventory: timeout: \"2s\" -> \"3s\"\n\
                    + shipping";
    assert_eq!(load(&registry, after).to_string(), expected);
    assert_eq!(registry.names(), ["inventory".into(), "shipping".into()]);
}

#[tokio::test(start_paused = true)]
async fn reload_updates_existing_handles_and_keeps_state() {
    let registry = Registry::new();
    load(&registry, BEFORE);

    let inventory = registry.get("inventory").expect("the pipeline was loaded");
    for _ in 0..2 {
        fail(&inventory).await;
    }

    load(
        &registry,
        &BEFORE.replace(
            "[instances.inventory]",
            "[instances.inventory]\nretry = false",
        ),
    );

    load(&registry, &BEFORE.replace("\"5s\"", "\"1s\""));
    let open = Some(RejectReason::Breaker(BreakerState::Open));
    assert_eq!(rejection(&inventory).await, open);

    tokio::time::advance(ms(4_999)).await;
    assert_eq!(
        rejection(&inventory).await,
        open,
        "the breaker should keep the 5 s duration that it opened with"
    );

    tokio::time::advance(ms(1)).await;
    assert_eq!(rejection(&inventory).await, None);
}

#[tokio::test(start_paused = true)]
async fn invalid_file_changes_nothing() {
    let registry = Registry::new();
    load(&registry, BEFORE);
    let inventory = registry.get("inventory").expect("the pipeline was loaded");
    let bad = "[instances.inventory]\ntimeout = \"1ms\"\n[instances.new]\ntimeout = \"0s\"\n";
    registry
        .load_str("test.toml", bad)
        .expect_err("a zero timeout is invalid");
    assert_eq!(registry.names(), ["billing".into(), "inventory".into()]);

    let slow = || async {
        tokio::time::sleep(ms(100)).await;
        Ok::<_, ()>(())
    };
    assert_eq!(inventory.call(slow).await, Ok(()));
    assert!(load(&registry, BEFORE).is_empty());
}

#[test]
fn pipeline_name_is_owned_by_code_or_one_file() {
    let registry = Registry::new();
    registry
        .insert(Pipeline::builder("billing"))
        .expect("the name is unused");

    let error = registry
        .load_str("test.toml", BEFORE)
        .expect_err("the name is in use");
    let expected = "test.toml: instances.billing: pipeline is already defined in code or in \
                    another file; rename it";
    assert_eq!(error.to_string(), expected);
    assert_eq!(registry.names(), ["billing".into()]);

    registry
        .load_str("other.toml", "[instances.inventory]")
        .expect("the name is unused");
    registry
        .load_str("test.toml", "[instances.inventory]")
        .expect_err("another file defines the name");

    let update = registry.update(Pipeline::builder("inventory"));
    let name = "inventory".into();
    let file = "other.toml".into();
    assert_eq!(update, Err(RegistryError::ManagedByFile { name, file }));

    let changes = registry
        .load_str("./other.toml", "instances = {}")
        .expect("the configuration is valid");
    assert_eq!(changes.to_string(), "- inventory");
    assert_eq!(
        registry.names(),
        ["billing".into()],
        "the pipeline defined in code should remain"
    );
}

#[tokio::test(start_paused = true)]
async fn pipelines_use_the_registry_seed() {
    let text = "[instances.shop]\ncircuit_breaker = { consecutive_failures = 1 }\n";
    let mut open_durations = Vec::new();
    for seed in [1, 1, 2] {
        let registry = Registry::with_seed(seed);
        load(&registry, text);
        let shop = registry.get("shop").expect("the pipeline was loaded");
        fail(&shop).await;

        let rejected = shop.call(|| async { Ok::<_, ()>(()) }).await;
        let Err(CallError::Rejected(rejected, _)) = rejected else {
            panic!("expected the open breaker to reject the call")
        };

        open_durations.push(rejected.retry_after);
    }

    assert_eq!(open_durations[0], open_durations[1]);
    assert_ne!(open_durations[0], open_durations[2]);
}

#[test]
fn equivalent_paths_identify_the_same_file() {
    let dir = tempfile::tempdir().expect("a temporary directory can be created");
    let plain = dir.path().join("app.toml");
    std::fs::write(&plain, "[instances.billing]\ntimeout = \"2s\"\n")
        .expect("the file is writable");

    let registry = Registry::new();
    assert!(!registry.load(&plain).expect("the file is valid").is_empty());

    let other = dir.path().join(".").join("app.toml");
    assert!(
        registry
            .load(&other)
            .expect("the path names the same file")
            .is_empty()
    );
}

#[test]
fn pipeline_can_have_every_policy_kind() {
    let all = "[instances.all]\ntimeout = \"9s\"\nattempt_timeout = \"1s\"\nidempotent = true\n\
               retry = {}\ncircuit_breaker = {}\nrate_limit = { permits = 9 }\n\
               bulkhead = { max_concurrent_calls = 9 }\nload_shed = { max_in_flight = 9 }\n\
               throttle = {}\n\
               adaptive_concurrency = { algorithm = \"aimd\" }\nhedge = { delay = \"20ms\" }\n";
    let registry = Registry::new();
    let loaded = registry.load_str("all.toml", all);
    assert!(loaded.is_ok(), "{}", loaded.unwrap_err());
}

#[tokio::test(start_paused = true)]
async fn rule_of_the_registry_reaches_loaded_pipelines_and_survives_a_reload() {
    let text = "[instances.shop]\ncircuit_breaker = { consecutive_failures = 1 }";
    let registry = Registry::new();
    load(&registry, text);
    let shop = registry.get("shop").unwrap();

    registry.fails_when(|error: &&str| *error != "down");
    fail(&shop).await;
    assert_eq!(rejection(&shop).await, None);

    load(&registry, &format!("{text}\ntimeout = '1s'"));
    fail(&shop).await;
    assert_eq!(rejection(&shop).await, None);
}
