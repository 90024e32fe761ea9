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
    let read = document::parse(&file.into(), text).expect("the text is valid");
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
fn json_errors_name_the_location_and_key() {
    for (instances, expected) in [
        (
            r#""a": { "timeout": 5 }"#,
            "2:19: instances.a.timeout: invalid type: integer `5`",
        ),
        (
            r#""a": { "retry": {}, "retry": {} }"#,
            "2:27: instances.a: duplicate field `retry`",
        ),
        (r#""a": {}, "a": {}"#, "2:12: instances: duplicate key: `a`"),
        (r#"}, "instances": {"#, "2:14: duplicate field `instances`"),
        (
            r#""a": { "retry": null }"#,
            "2:20: instances.a.retry: invalid type: null, expected a value or no key",
        ),
    ] {
        let error = error_for_file(
            "a.json",
            &format!("{{ \"instances\": {{\n{instances} }} }}"),
        );
        assert!(error.starts_with(&format!("a.json:{expected}")), "{error}");
    }
}

#[test]
fn syntax_errors_are_reported_by_line() {
    let error = error_for("[instances.a]\ntimeout = \n");
    assert!(error.starts_with("test.toml:2:"), "{error}");

    let duplicate = error_for("[instances.a]\ntimeout = \"1s\"\ntimeout = \"2s\"\n");
    assert_eq!(duplicate, "test.toml:3:1: duplicate key");

    for text in [
        "{ \"instances\": {",
        "{ // no comments\n \"instances\": {} }",
        "{ 'instances': {} }",
        "{ \"instances\": {}, }",
        "{ \"instances\": {} } {}",
    ] {
        assert!(error_for_file("a.json", text).starts_with("a.json:1:"));
    }

    let array = error_for_file("a.json", r#"["", {}, {}]"#);
    assert_eq!(array, "a.json: expected a table");
}

#[test]
fn excessive_nesting_is_rejected() {
    let depth = 200_000;
    error_for(&format!("a = {}", "[".repeat(depth)));
    error_for(&format!("{}a = 1", "a.".repeat(depth)));
    error_for_file("a.json", &"[".repeat(depth));
    error_for_file("a.json", &"{\"a\":".repeat(depth));
}

#[test]
fn nesting_of_inline_tables_is_limited() {
    for (depth, is_refused) in [(8, false), (9, true)] {
        let error = error_for(&format!(
            "{}1{}",
            "a = {".repeat(depth) + "a = ",
            "}".repeat(depth)
        ));
        assert_eq!(
            error.contains("nested more than 8 levels"),
            is_refused,
            "{error}"
        );
    }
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
