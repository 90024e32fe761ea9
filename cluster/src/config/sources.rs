//! Reads settings from TOML and from environment variables.

use std::ffi::OsStr;

use toml::de::{DeTable, DeValue};

use super::settings::{Config, KEYS, Value};
use crate::error::ClusterError;

/// The prefix of the environment variables. Two underscores keep them apart from the variables
/// that Kubernetes sets for a service, such as `GREENROOM_CLUSTER_PORT`.
const ENV_PREFIX: &str = "GREENROOM__";

impl Config {
    /// Applies the settings in `text`. `source` names the text in errors.
    pub(crate) fn apply_toml(&mut self, text: &str, source: &str) -> Result<(), ClusterError> {
        let location = |offset: usize| {
            let newlines = text.bytes().take(offset).filter(|byte| *byte == b'\n');
            format!("{source}, line {}", newlines.count() + 1)
        };
        let root = DeTable::parse(text).map_err(|error| ClusterError::Read {
            location: location(error.span().map_or(text.len(), |span| span.start)),
            reason: error.message().to_owned(),
        })?;
        for (section, entries) in root.get_ref() {
            let DeValue::Table(entries) = entries.get_ref() else {
                let origin = location(section.span().start);
                self.set(section.get_ref(), &to_value(entries.get_ref()), &origin)?;
                continue;
            };
            for (name, value) in entries {
                let key = format!("{}.{}", section.get_ref(), name.get_ref());
                self.set(
                    &key,
                    &to_value(value.get_ref()),
                    &location(name.span().start),
                )?;
            }
        }
        Ok(())
    }

    /// Applies the environment variable `name`, unless it belongs to something else.
    pub(crate) fn apply_env(&mut self, name: &OsStr, value: &OsStr) -> Result<(), ClusterError> {
        let name = name.to_string_lossy();
        let Some(key) = name.strip_prefix(ENV_PREFIX) else {
            let mut variables = KEYS.iter().map(|(key, _)| variable_of(key));
            // Ignoring a misspelled `cluster.voters` would start a separate cluster.
            let collapse = |name: &str| name.replace("__", "_");
            return match variables.find(|variable| collapse(variable) == collapse(&name)) {
                Some(variable) => Err(ClusterError::config(
                    &name,
                    format!("unknown environment variable; rename it to {variable}"),
                )),
                None => Ok(()),
            };
        };
        let value = value.to_str().map(|text| Value::Untyped(text.to_owned()));
        self.set(
            &key.to_lowercase().replace("__", "."),
            &value.unwrap_or(Value::Other("text that is not UTF-8")),
            &format!("the environment variable {name}"),
        )
    }
}

fn variable_of(key: &str) -> String {
    format!("{ENV_PREFIX}{}", key.to_uppercase().replace('.', "__"))
}

fn to_value(value: &DeValue<'_>) -> Value {
    match value {
        DeValue::String(text) => Value::String(text.to_string()),
        DeValue::Boolean(flag) => Value::Bool(*flag),
        DeValue::Integer(integer) => i128::from_str_radix(integer.as_str(), integer.radix())
            .map_or(Value::Other("a larger number"), Value::Integer),
        DeValue::Table(table) => {
            let entries = table.iter();
            let entries =
                entries.map(|(key, value)| (key.get_ref().to_string(), to_value(value.get_ref())));
            Value::Table(entries.collect())
        }
        DeValue::Float(_) => Value::Other("a floating-point number"),
        DeValue::Datetime(_) => Value::Other("a date or time"),
        DeValue::Array(values) => Value::Array(
            values
                .iter()
                .map(|value| to_value(value.get_ref()))
                .collect(),
        ),
    }
}
