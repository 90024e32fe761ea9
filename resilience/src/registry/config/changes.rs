//! [`ConfigChanges`]: the changes that loading a file made to a registry.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use toml::{Table, Value};

use super::document::flatten;
use super::settings::HumanDuration;

/// One change made by loading a configuration file.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConfigChange {
    /// A pipeline was added.
    Added {
        /// The name of the added pipeline.
        pipeline: Arc<str>,
    },
    /// A pipeline was removed from the file. Existing handles to it keep working.
    Removed {
        /// The name of the removed pipeline.
        pipeline: Arc<str>,
    },
    /// A setting of a pipeline changed.
    Modified {
        /// The name of the pipeline whose setting changed.
        pipeline: Arc<str>,
        /// The path of the changed setting, such as `retry.max_attempts`.
        path: String,
        /// The setting's previous value, possibly from inherited defaults. It is `on` if the value
        /// was a table, such as `retry`, and `None` if the setting was unset.
        old: Option<String>,
        /// The setting's new value, in the same form as `old`.
        new: Option<String>,
    },
}

/// Formats as `+ billing`, `- billing` or `inventory: retry.max_attempts: 3 -> 5`.
impl fmt::Display for ConfigChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Added { pipeline } => write!(f, "+ {pipeline}"),
            Self::Removed { pipeline } => write!(f, "- {pipeline}"),
            Self::Modified {
                pipeline,
                path,
                old,
                new,
            } => {
                let old = old.as_deref().unwrap_or("unset");
                let new = new.as_deref().unwrap_or("unset");
                write!(f, "{pipeline}: {path}: {old} -> {new}")
            }
        }
    }
}

/// All changes made by loading a configuration file: first the removals, then the other changes,
/// each sorted by pipeline name. Displays as one line per change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConfigChanges {
    pub(super) list: Vec<ConfigChange>,
}

impl ConfigChanges {
    /// Returns the changes as a slice.
    #[must_use]
    pub fn as_slice(&self) -> &[ConfigChange] {
        &self.list
    }

    /// Returns `true` if loading the configuration file changed no pipeline.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Records a change for each setting of `pipeline` that differs between `old` and `new`.
    pub(super) fn record_diff(&mut self, pipeline: &Arc<str>, old: &Table, new: &Table) {
        let old = flatten(old);
        let new = flatten(new);
        let paths: BTreeSet<_> = old.keys().chain(new.keys()).collect();

        for path in paths {
            let old = old.get(path).copied();
            let new = new.get(path).copied();
            let is_unchanged = old.zip(new).is_some_and(|(old, new)| is_same(old, new));
            if !is_unchanged {
                self.list.push(ConfigChange::Modified {
                    pipeline: Arc::clone(pipeline),
                    path: path.clone(),
                    old: old.map(display),
                    new: new.map(display),
                });
            }
        }
    }
}

/// Returns whether two values have the same meaning, such as `"2s"` and `"2000ms"`. The keys of
/// tables are compared separately.
fn is_same(old: &Value, new: &Value) -> bool {
    match (old, new) {
        (Value::String(old), Value::String(new)) if let Some(old) = HumanDuration::parse(old) => {
            HumanDuration::parse(new) == Some(old)
        }
        (Value::Integer(integer), Value::Float(float))
        | (Value::Float(float), Value::Integer(integer)) => *integer as f64 == *float,
        (Value::Table(_), Value::Table(_)) => true,
        _ => old == new,
    }
}

fn display(value: &Value) -> String {
    match value {
        Value::String(text) => format!("{text:?}"),
        Value::Integer(integer) => integer.to_string(),
        Value::Float(float) => format!("{float:?}"),
        Value::Boolean(flag) => flag.to_string(),
        _ => "on".to_owned(),
    }
}

impl fmt::Display for ConfigChanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, change) in self.list.iter().enumerate() {
            let separator = if index == 0 { "" } else { "\n" };
            write!(f, "{separator}{change}")?;
        }
        Ok(())
    }
}
