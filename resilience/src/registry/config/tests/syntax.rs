//! Tests for syntax errors and for the equivalence of TOML and JSON.

use proptest::prelude::*;

use super::*;

const TOML: &str = r#"
[defaults.default]
timeout = "2s"
retry = { max_attempts = 4, backoff = { max = "300ms" } }
idempotent = true

[instances.inventory]
attempt_timeout = "400ms"
circuit_breaker = { failure_rate = 0.25, window = 50, slow_calls = false }

[instances.billing]
retry = false
"#;

const JSON: &str = r#"{
  "$schema": "https://example.com/pipelines.schema.json",
  "defaults": {
    "default": {
      "timeout": "2s",
      "retry": { "max_attempts": 4, "backoff": { "max": "300ms" } },
      "idempotent": true
    }
  },
  "instances": {
    "inventory": {
      "attempt_timeout": "400ms",
      "circuit_breaker": { "failure_rate": 0.25, "window": 50, "slow_calls": false }
    },
    "billing": { "retry": false }
  }
}
"#;

fn builders(file: &str, text: &str) -> Vec<PipelineBuilder> {
    let mut diagnostics = DiagnosticCollector::new(text);
    let read = document::parse(&file.into(), text, None, &mut diagnostics)
        .expect("the format is supported");
    assert!(
        diagnostics.is_empty(),
        "{}",
        diagnostics.finish(file.into())
    );
    read.into_values()
        .map(|instance| instance.builder)
        .collect()
}

#[test]
fn json_and_toml_produce_the_same_pipelines() {
    let toml = builders("a.toml", TOML);
    assert_eq!(toml.len(), 2);
    assert_eq!(toml, builders("a.json", JSON));
}

#[test]
fn json_diagnostics_have_line_and_column() {
    let text = r#"{
  "instances": {
    "shop": { "timeout": 5, "timeout": "1s", "retry": { "max_attempts": 0 }, "bulkhead": null },
    "shop": [],
    "": {}
  }
}"#;
    assert_eq!(
        diagnostics_for_file("a.json", text),
        [
            "a.json:3:26: instances.shop.timeout: expected a duration such as \"250ms\" or false, \
             found 5",
            "a.json:3:29: instances.shop.timeout: duplicate key",
            "a.json:3:73: instances.shop.retry.max_attempts: retry `max_attempts` includes the \
             first attempt and must be at least 1, found 0",
            "a.json:3:90: instances.shop.bulkhead: expected a table or false, found null",
            "a.json:4:13: instances.shop: expected a table, found []",
            "a.json:5:5: instances: pipeline name must not be empty",
        ]
    );
}

#[test]
fn syntax_errors_are_reported_by_line() {
    let found = diagnostics_for("[instances.a]\ntimeout = \n[instances.b\nretry = {\n");
    assert!(found.len() >= 2, "expected all syntax errors: {found:?}");
    assert!(found[0].starts_with("test.toml:2:"), "{found:?}");
    assert!(found[1].starts_with("test.toml:3:"), "{found:?}");
    let duplicate = diagnostics_for("[instances.a]\ntimeout = \"1s\"\ntimeout = \"2s\"\n");
    assert_eq!(duplicate, ["test.toml:3:1: duplicate key"]);
    let found = diagnostics_for_file("a.json", "{\n  \"instances\": {\n");
    assert!(found[0].starts_with("a.json:"), "{found:?}");
    for text in [
        "{ // no comments\n \"instances\": {} }",
        "{ 'instances': {} }",
        "{\"a\":1,}",
        "{} {}",
    ] {
        assert_eq!(diagnostics_for_file("a.json", text).len(), 1, "{text}");
    }
}

#[test]
fn excessive_nesting_is_rejected() {
    let depth = 200_000;
    let toml = format!("a = {}", "[".repeat(depth));
    assert!(!diagnostics_for(&toml).is_empty());
    let keys = format!("{}a = 1", "a.".repeat(depth));
    assert!(!diagnostics_for(&keys).is_empty());
    let json = "[".repeat(depth);
    assert!(!diagnostics_for_file("a.json", &json).is_empty());
    let json = "{\"a\":".repeat(depth);
    assert!(!diagnostics_for_file("a.json", &json).is_empty());
}

#[test]
fn truncated_file_is_rejected_or_loads_a_subset() {
    for (file, text) in [("a.toml", TOML), ("a.json", JSON)] {
        for end in 0..text.len() {
            let registry = Registry::new();
            match registry.load_str(file, &text[..end]) {
                Ok(changes) => assert!(changes.as_slice().len() <= 2),
                Err(_) => assert_eq!(registry.names().len(), 0),
            }
        }
    }
}

proptest! {
    #[test]
    fn arbitrary_input_does_not_panic(text in "\\PC{0,200}", at in 0_usize..400) {
        for (file, good) in [("a.toml", TOML), ("a.json", JSON)] {
            let at = at.min(good.len());
            let mixed = format!("{}{text}{}", &good[..at], &good[at..]);
            for text in [&text, &mixed] {
                if let Err(error) = Registry::new().load_str(file, text) {
                    prop_assert!(!error.to_string().is_empty());
                }
            }
        }
    }
}

#[test]
fn duplicate_top_level_key_in_json_is_reported() {
    let text = r#"{ "instances": { "shop": {} }, "instances": {} }"#;
    let found = diagnostics_for_file("a.json", text);
    assert_eq!(found, ["a.json:1:32: instances: duplicate key"]);
}
