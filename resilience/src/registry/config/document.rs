//! Parsing of a whole configuration file: the sets of defaults and the instances that extend them.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Deserialize;
use toml::{Table, Value};

use super::diagnostic::Diagnostic;
use super::error::ConfigFileError;
use super::format::Format;
use super::settings::{InvalidSetting, Settings};
use crate::pipeline::PipelineBuilder;

/// The name of the `defaults.<name>` table whose settings every pipeline in the file inherits, even
/// one that `extends` another table.
const DEFAULT_SET: &str = "default";

/// A configuration file, in which the settings of each set and instance are an `S`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
struct Document<S> {
    /// The schema for editors.
    #[serde(rename = "$schema")]
    _schema: Option<String>,
    #[serde(default = "BTreeMap::new")]
    defaults: BTreeMap<String, S>,
    instances: BTreeMap<String, S>,
}

/// A pipeline defined in a configuration file.
#[derive(Debug)]
pub(super) struct Instance {
    /// The pipeline's effective settings, including those inherited from `defaults.<name>` tables.
    pub(super) settings: Table,
    /// A builder that passed validation.
    pub(super) builder: PipelineBuilder,
}

/// The pipelines defined in a configuration file, by name.
pub(super) type Instances = BTreeMap<String, Instance>;

/// Parses and validates `text` in the format given by the extension of `file`.
pub(super) fn parse(file: &Arc<str>, text: &str) -> Result<Instances, ConfigFileError> {
    let unknown_format = || ConfigFileError::UnknownFormat { file: file.clone() };
    let format = Format::of(file).ok_or_else(unknown_format)?;

    // Names and types are checked before merging, which loses locations and drops unused sets.
    format.deserialize::<Document<Settings>>(file, text)?;

    // Unlike maps and options, a `toml::Value` rejects duplicate keys and `null` in JSON. Unlike a
    // `serde_json::Value`, it can hold NaN.
    let Value::Table(root) = format.deserialize(file, text)? else {
        return Err(Diagnostic::new(file, "", "expected a table").into());
    };

    // Serde also reads a struct from an array of its fields.
    let values = flatten(&root);
    if let Some((path, _)) = values.iter().find(|(_, value)| value.is_array()) {
        return Err(Diagnostic::new(file, path, "expected a table, not an array").into());
    }

    let document = Document::<Table>::deserialize(root)
        .map_err(|error| Diagnostic::new(file, "", error.message()))?;

    if let Some((name, _)) = document
        .defaults
        .iter()
        .find(|(_, set)| set.contains_key("extends"))
    {
        let message = "only an instance can extend a set; remove this key";
        return Err(Diagnostic::new(file, &format!("defaults.{name}.extends"), message).into());
    }

    let mut instances = Instances::new();
    for (name, own) in &document.instances {
        let instance = resolve(file, name, own, &document.defaults)?;
        instances.insert(name.clone(), instance);
    }
    Ok(instances)
}

/// Merges the `own` settings of the instance `name` with the `sets` that it inherits, and validates
/// the result.
fn resolve(
    file: &Arc<str>,
    name: &str,
    own: &Table,
    sets: &BTreeMap<String, Table>,
) -> Result<Instance, Diagnostic> {
    if name.is_empty() {
        let message = "pipeline name must not be empty";
        return Err(Diagnostic::new(file, "instances", message));
    }

    let section = format!("instances.{name}");
    let extends = own.get("extends").and_then(Value::as_str);
    if let Some(set) = extends
        && !sets.contains_key(set)
    {
        let path = format!("{section}.extends");
        let message = format!("unknown set {set:?}, expected one of {:?}", sets.keys());
        return Err(Diagnostic::new(file, &path, &message));
    }

    // Each layer has the path of its table, and overrides the layers before it.
    let mut layers = Vec::new();
    for set in [DEFAULT_SET].into_iter().chain(extends) {
        if let Some(table) = sets.get(set) {
            layers.push((format!("defaults.{set}"), table));
        }
    }
    layers.push((section.clone(), own));

    let mut settings = Table::new();
    for (_, layer) in &layers {
        merge(&mut settings, layer);
    }
    settings.remove("extends");

    let typed = Settings::deserialize(settings.clone())
        .map_err(|error| Diagnostic::new(file, &section, error.message()))?;
    let builder = typed.builder(name).map_err(|invalid| {
        let InvalidSetting { path, message } = invalid;

        // Report the error in the last layer that has the setting, because its value applies.
        let origin = layers
            .iter()
            .rev()
            .find(|(_, layer)| flatten(layer).contains_key(&path));
        match origin {
            Some((set, _)) if *set != section => {
                let message = format!("{message} (inherited by {section})");
                Diagnostic::new(file, &format!("{set}.{path}"), &message)
            }
            _ => Diagnostic::new(file, &format!("{section}.{path}"), &message),
        }
    })?;

    Ok(Instance { settings, builder })
}

/// Applies `overrides` to `base` key by key. Two tables are merged, and any other value replaces
/// the previous one.
fn merge(base: &mut Table, overrides: &Table) {
    for (key, value) in overrides {
        if let (Some(Value::Table(base)), Value::Table(overrides)) = (base.get_mut(key), value) {
            merge(base, overrides);
        } else {
            base.insert(key.clone(), value.clone());
        }
    }
}

/// Returns all values and nested tables of `table` by path, such as `retry.max_attempts`.
pub(super) fn flatten(table: &Table) -> BTreeMap<String, &Value> {
    let mut values = BTreeMap::new();
    for (key, value) in table {
        if let Value::Table(nested) = value {
            for (path, child) in flatten(nested) {
                values.insert(format!("{key}.{path}"), child);
            }
        }
        values.insert(key.clone(), value);
    }
    values
}
