//! [`Changes`]: what a registry made different when it loaded a file.

use std::fmt;
use std::sync::Arc;

use super::settings::SettingsMap;

/// One thing that is different.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConfigChange {
    /// There is a new pipeline.
    Added {
        /// Its name.
        pipeline: Arc<str>,
    },
    /// The file has it no more. Whoever has it can go on calling through it.
    Removed {
        /// Its name.
        pipeline: Arc<str>,
    },
    /// A setting of a pipeline is another.
    Modified {
        /// The name of the pipeline.
        pipeline: Arc<str>,
        /// The setting, such as `retry.max_attempts`.
        path: &'static str,
        /// What was written, in the instance or what it extends; `None` if nothing was.
        old: Option<String>,
        /// What is written now.
        new: Option<String>,
    },
}

/// As `+ billing`, `- billing` or `inventory: retry.max_attempts: 3 -> 5`.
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

/// All that loading a file made different, by name of the pipeline. Prints a line for each.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConfigChanges {
    pub(super) list: Vec<ConfigChange>,
}

impl ConfigChanges {
    /// The changes.
    #[must_use]
    pub fn as_slice(&self) -> &[ConfigChange] {
        &self.list
    }

    /// Whether everything is as it was.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Notes each setting of a pipeline that is another.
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
