//! Generates the JSON schema, and checks that the committed one is up to date.

use std::collections::BTreeMap;
use std::path::Path;

use schemars::Schema;
use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use serde_json::{Value, json};

use super::*;
use crate::registry::config::settings::Settings;

/// Removes the `null` that schemars allows for an `Option`, and the descriptions of Rust types.
fn clean_up(schema: &mut Schema) {
    for key in ["anyOf", "enum", "type"] {
        if let Some(Value::Array(options)) = schema.get_mut(key) {
            options.retain(|option| {
                !option.is_null() && *option != "null" && option["type"] != "null"
            });
            for form in options.iter_mut().filter_map(Value::as_object_mut) {
                form.remove("description");
            }
        }
    }

    if let Some(Value::Array(types)) = schema.get("type") {
        schema.insert("type".to_owned(), types[0].clone());
    }

    let forms = schema.get("anyOf").and_then(Value::as_array).cloned();
    if let Some([Value::Object(only)]) = forms.as_deref() {
        schema.remove("anyOf");
        schema.ensure_object().extend(only.clone());
        return clean_up(schema);
    }

    if let Some(Value::String(description)) = schema.get_mut("description") {
        *description = description.replace('\n', " ");
    }
}

fn settings_schema() -> Value {
    let generator = SchemaSettings::draft07()
        .with(|settings| (settings.inline_subschemas, settings.meta_schema) = (true, None))
        .with_transform(RecursiveTransform(clean_up))
        .into_generator();
    generator.into_root_schema_for::<Settings>().to_value()
}

/// Returns the description of each key in the schema, by path.
pub(super) fn descriptions() -> BTreeMap<String, String> {
    let mut descriptions = BTreeMap::new();
    let settings = settings_schema();
    let mut pending = vec![(String::new(), &settings)];
    while let Some((prefix, schema)) = pending.pop() {
        let forms = schema["anyOf"].as_array().into_iter().flatten();
        pending.extend(forms.map(|form| (prefix.clone(), form)));

        for (key, child) in schema["properties"].as_object().into_iter().flatten() {
            let description = child["description"].as_str().expect("each key has docs");
            descriptions.insert(format!("{prefix}{key}"), description.to_owned());
            pending.push((format!("{prefix}{key}."), child));
        }
    }

    descriptions
}

/// Set `WRITE_SCHEMA=1` to regenerate the committed schema.
#[test]
fn committed_schema_matches_generated_schema() {
    let instance = json!({ "$ref": "#/definitions/settings" });
    let set = json!({ "allOf": [instance], "properties": { "extends": false } });
    let generated = json!({
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "greenroom-resilience pipeline configuration",
        "type": "object",
        "properties": {
            "$schema": { "type": "string" },
            "defaults": { "type": "object", "additionalProperties": set },
            "instances": { "type": "object", "additionalProperties": instance },
        },
        "required": ["instances"],
        "additionalProperties": false,
        "definitions": { "settings": settings_schema() },
    });
    assert!(!generated.to_string().contains("null"), "{generated:#}");

    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("schema/pipelines.schema.json");
    if std::env::var_os("WRITE_SCHEMA").is_some() {
        std::fs::write(&path, format!("{generated:#}\n")).unwrap();
    }

    // Compare parsed values: key order changes if another crate enables `preserve_order` in
    // `serde_json`.
    let committed: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    assert!(
        committed == generated,
        "the committed schema is out of date; run this test with WRITE_SCHEMA=1"
    );
}

#[test]
fn example_file_is_valid() {
    let example = include_str!("../../../../schema/pipelines.example.toml");
    assert_eq!(load(&Registry::new(), example).as_slice().len(), 3);
}
