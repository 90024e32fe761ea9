//! The JSON schema of configuration files, generated from [`key_specs`](super::key_specs).

use serde_json::{Map, Value, json};

use super::field_spec::{FieldSpec, ValueType};

/// Returns the JSON schema of a configuration file. The crate also ships it as
/// `schema/pipelines.schema.json`.
///
/// Editors can use the schema for completion and inline errors. It covers only key names and value
/// types. Constraints between settings are checked by [`load`](super::super::Registry::load).
#[must_use]
pub fn schema() -> String {
    let set = object(&properties(""));
    let mut instance = properties("");
    let extends = "The set of defaults to inherit in addition to `default`";
    instance.insert(
        "extends".to_owned(),
        json!({ "description": extends, "type": "string" }),
    );
    let map_of =
        |value_schema: &Value| json!({ "type": "object", "additionalProperties": value_schema });
    let mut definitions = Map::new();
    for (key, field) in FieldSpec::children("") {
        definitions.insert(key.to_owned(), field_schema(field));
    }
    let schema = json!({
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "greenroom-resilience pipeline configuration",
        "type": "object",
        "properties": {
            "$schema": { "type": "string" },
            "defaults": map_of(&set),
            "instances": map_of(&object(&instance)),
        },
        "required": ["instances"],
        "additionalProperties": false,
        "definitions": definitions,
    });
    format!("{schema:#}\n")
}

/// Returns the schemas of the direct children of `path`. Top-level keys are `$ref`s, because sets
/// of defaults and instances share them.
fn properties(path: &str) -> Map<String, Value> {
    let property = |(key, field): (&'static str, &'static FieldSpec)| {
        let property_schema = match path {
            "" => json!({ "$ref": format!("#/definitions/{key}") }),
            _ => field_schema(field),
        };
        (key.to_owned(), property_schema)
    };
    FieldSpec::children(path).map(property).collect()
}

fn object(properties: &Map<String, Value>) -> Value {
    json!({
        "type": "object",
        "properties": properties,
        "additionalProperties": false,
    })
}

fn field_schema(field: &'static FieldSpec) -> Value {
    let mut definition = match field.types {
        [value_type] => type_schema(*value_type, field),
        types => {
            let alternatives: Vec<_> = types
                .iter()
                .map(|value_type| type_schema(*value_type, field))
                .collect();
            json!({ "anyOf": alternatives })
        }
    };
    let description = match field.default {
        Some(default) => format!("{}. Default: {default}", field.description),
        None => field.description.to_owned(),
    };
    definition["description"] = json!(description);
    definition
}

fn type_schema(value_type: ValueType, field: &'static FieldSpec) -> Value {
    match value_type {
        ValueType::Off => json!({ "const": false }),
        ValueType::Bool => json!({ "type": "boolean" }),
        ValueType::Count => json!({ "type": "integer", "minimum": 0, "maximum": u32::MAX }),
        ValueType::Number => json!({ "type": "number" }),
        ValueType::Duration => {
            json!({ "type": "string", "pattern": "^\\s*([0-9][0-9.]*\\s*[a-zA-Zµ]+\\s*)+$" })
        }
        ValueType::Enum(variants) => json!({ "enum": variants }),
        ValueType::Table => object(&properties(field.path)),
    }
}
