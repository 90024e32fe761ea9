//! [`ConfigChanges`]: the changes that loading a file made to a registry.

use std::fmt;
use std::sync::Arc;

use super::settings::SettingsMap;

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
        path: &'static str,
        /// The setting's previous value as written in the configuration file, possibly in inherited
        /// defaults. It is `on` if the value was a table, such as `retry`, and `None` if the
        /// setting was unset. A long value is truncated.
        old: Option<String>,
        /// The setting's new value as written in the configuration file. It is `on` if the value is
        /// a table, such as `retry`, and `None` if the setting is now unset. A long value is
        /// truncated.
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
                let or_unset =
                    |value: &Option<String>| value.as_deref().unwrap_or("unset").to_owned();
                write!(
                    f,
                    "{pipeline}: {path}: {} -> {}",
                    or_unset(old),
                    or_unset(new)
                )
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
    pub(super) fn record_diff(
        &mut self,
        pipeline: &Arc<str>,
        old: &SettingsMap,
        new: &SettingsMap,
    ) {
        let mut paths: Vec<_> = old.by_path.keys().chain(new.by_path.keys()).collect();
        paths.sort();
        paths.dedup();
        for &path in paths {
            if old.value(path) == new.value(path) {
                continue;
            }
            let display_value = |settings: &SettingsMap| {
                let setting = settings.by_path.get(path)?;
                let is_table = setting.value == super::settings::Value::Table;
                Some(if is_table {
                    "on".to_owned()
                } else {
                    setting.source_text.clone()
                })
            };
            self.list.push(ConfigChange::Modified {
                pipeline: Arc::clone(pipeline),
                path,
                old: display_value(old),
                new: display_value(new),
            });
        }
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
