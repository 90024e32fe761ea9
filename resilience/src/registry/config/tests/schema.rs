//! Checks that the committed JSON schema is up to date and agrees with the loader.

use std::path::Path;

use serde_json::{Value, json};

use super::*;
use crate::registry::config::schema;

const EXAMPLE: &str = include_str!("../../../../schema/pipelines.example.toml");

fn validator() -> jsonschema::Validator {
    let schema: Value = serde_json::from_str(&schema()).expect("the schema is valid JSON");
    jsonschema::validator_for(&schema).expect("the schema compiles")
}

/// Set `WRITE_SCHEMA=1` to regenerate the committed schema.
#[test]
fn committed_schema_matches_generated_schema() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("schema/pipelines.schema.json");
    let generated = schema();
    if std::env::var_os("WRITE_SCHEMA").is_some() {
        std::fs::write(&path, &generated).expect("the file is writable");
    }
    let committed = std::fs::read_to_string(&path).unwrap_or_default();
    // Compare parsed values: key order changes if another crate enables `preserve_order` in
    // `serde_json`.
    let [committed, generated] =
        [committed, generated].map(|text| serde_json::from_str::<Value>(&text).ok());
    assert!(
        committed == generated,
        "the committed schema is out of date; run this test with WRITE_SCHEMA=1"
    );
}

#[test]
fn example_config_passes_loader_and_schema() {
    let changes = load(&Registry::new(), EXAMPLE);
    assert!(changes.as_slice().len() >= 2, "{changes}");
    let value: Value = ::toml::from_str(EXAMPLE).expect("the text is TOML");
    let errors: Vec<_> = validator()
        .iter_errors(&value)
        .map(|error| error.to_string())
        .collect();
    assert_eq!(errors, [""; 0]);
}

#[test]
fn schema_and_loader_agree_on_key_names_and_types() {
    let schema = validator();
    for (shop, is_valid) in [
        (json!({}), true),
        (json!({ "timeout": "1h 30m" }), true),
        (json!({ "timeout": "1.5s" }), true),
        (
            json!({ "retry": false, "circuit_breaker": { "window": 5, "min_calls": 5 } }),
            true,
        ),
        (json!({ "extends": "default" }), true),
        (json!({ "timeout": 5 }), false),
        (json!({ "timeout": "5" }), false),
        (json!({ "timeout": true }), false),
        (json!({ "timeot": "5s" }), false),
        (json!({ "retry": { "max_attempts": "3" } }), false),
        (json!({ "retry": { "max_attempts": 3.5 } }), false),
        (json!({ "retry": { "max_attempts": -1 } }), false),
        (json!({ "retry": { "attempt": 3 } }), false),
        (
            json!({ "retry": { "backoff": { "jitter": "some" } } }),
            false,
        ),
        (json!({ "retry": true }), false),
        (json!({ "extends": 5 }), false),
        (json!(5), false),
    ] {
        let file = json!({ "defaults": { "default": {} }, "instances": { "shop": shop } });
        let loaded = Registry::new().load_str("a.json", &file.to_string());
        assert_eq!(loaded.is_ok(), is_valid, "{file}: {loaded:?}");
        assert_eq!(schema.is_valid(&file), is_valid, "{file}");
    }
    assert!(
        !schema.is_valid(&json!({ "defaults": {} })),
        "`instances` should be required"
    );
    assert!(!schema.is_valid(&json!({ "instances": {}, "pipelines": {} })));
}
