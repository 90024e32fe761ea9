//! How a registry takes on what a file says: all of it, or nothing.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::changes::{ConfigChange, ConfigChanges};
use super::diagnostic::DiagnosticCollector;
use super::document::{self, Instances};
use super::error::ConfigError;
use super::file;
use super::settings::{SettingsMap, join_path};
use super::watcher::ConfigWatcher;
use crate::pipeline::Pipeline;
use crate::registry::Registry;
use crate::registry::registry::{Entry, Shared};

/// What a file said of a pipeline when it was last loaded.
pub(in crate::registry) struct FileConfig {
    pub(in crate::registry) file: Arc<str>,
    settings: SettingsMap,
}

impl Registry {
    /// An empty registry. Every pipeline of its files has this
    /// [seed](crate::pipeline::PipelineBuilder::seed).
    #[must_use]
    pub fn with_seed(seed: u64) -> Self {
        let shared = Shared {
            seed: Some(seed),
            ..Shared::default()
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    /// Makes the pipelines of a file what it says, and tells what that changed: at first that all
    /// are added.
    ///
    /// Pipelines that were there follow, and so does everybody who has one; see
    /// [`update`](Self::update) for what they keep. Those that the file had and has no more are
    /// removed. Pipelines of code and of other files are left alone.
    ///
    /// Reads the file at once, and so blocks for a moment; [`watch`](Self::watch) doesn't.
    ///
    /// # Errors
    ///
    /// A [`ConfigError`] with all that is wrong; nothing is changed then.
    pub fn load(&self, path: impl AsRef<Path>) -> Result<ConfigChanges, ConfigError> {
        let path = path.as_ref();
        let text = file::read(path)?;
        self.load_str(&file::display_name(path), &text)
    }

    /// As [`load`](Self::load), for a file whose text comes from elsewhere. The end of its name
    /// says what it is, `.toml` or `.json`.
    ///
    /// # Errors
    ///
    /// A [`ConfigError`] with all that is wrong; nothing is changed then.
    ///
    /// # Examples
    ///
    /// ```
    /// use greenroom_resilience::registry::Registry;
    ///
    /// let registry = Registry::new();
    /// let refused = registry.load_str("app.toml", "[instances.billing]\ntimeout = \"2 parsecs\"");
    /// assert_eq!(
    ///     refused.unwrap_err().to_string(),
    ///     "app.toml:2:11: instances.billing.timeout: expected a time such as \"250ms\" or false, \
    ///      found \"2 parsecs\"",
    /// );
    /// ```
    pub fn load_str(&self, name: &str, text: &str) -> Result<ConfigChanges, ConfigError> {
        let file: Arc<str> = name.into();
        if text.len() as u64 > file::MAX_FILE_SIZE {
            return Err(ConfigError::TooLarge { file });
        }
        if text.trim().is_empty() {
            return Err(ConfigError::Empty { file });
        }
        let mut diagnostics = DiagnosticCollector::new(text);
        let instances = document::parse(&file, text, self.shared.seed, &mut diagnostics)?;
        self.apply(&file, instances, diagnostics)
    }

    /// Follows a file: see [`Watch`].
    pub fn watch(&self, path: impl Into<PathBuf>) -> ConfigWatcher {
        ConfigWatcher::new(self.clone(), path.into())
    }

    /// All changes by files come through here.
    fn apply(
        &self,
        file: &Arc<str>,
        instances: Instances,
        mut diagnostics: DiagnosticCollector<'_>,
    ) -> Result<ConfigChanges, ConfigError> {
        let mut entries = self.shared.entries.lock();
        let is_from_this_file = |entry: &Entry| matches!(&entry.file_config, Some(owner) if file::is_same_path(&owner.file, file));
        for (name, instance) in &instances {
            if entries
                .get(name.as_str())
                .is_some_and(|entry| !is_from_this_file(entry))
            {
                let message = "there is a pipeline of this name, of code or of another file";
                diagnostics.report_at(instance.offset, &join_path("instances", name), message);
            }
        }
        if !diagnostics.is_empty() {
            return Err(diagnostics.finish(Arc::clone(file)).into());
        }
        let mut changes = ConfigChanges::default();
        let is_removed =
            |name: &str, entry: &Entry| is_from_this_file(entry) && !instances.contains_key(name);
        let removed = entries.extract_if(.., |name, entry| is_removed(name, entry));
        let removed = removed.map(|(pipeline, _)| ConfigChange::Removed { pipeline });
        changes.list.extend(removed);
        for (name, instance) in instances {
            let name: Arc<str> = name.into();
            let file_config = FileConfig {
                file: Arc::clone(file),
                settings: instance.settings,
            };
            // Its problems would have been noted.
            let already_validated = "its policies were checked";
            match entries.get_mut(&name) {
                None => {
                    let pipeline =
                        Pipeline::new_reloadable(instance.builder).expect(already_validated);
                    let file_config = Some(file_config);
                    entries.insert(
                        Arc::clone(&name),
                        Entry {
                            pipeline,
                            file_config,
                        },
                    );
                    changes.list.push(ConfigChange::Added { pipeline: name });
                }
                Some(entry) => {
                    entry
                        .pipeline
                        .reconfigure(&instance.builder)
                        .expect(already_validated);
                    if let Some(old) = &entry.file_config {
                        changes.record_diff(&name, &old.settings, &file_config.settings);
                    }
                    entry.file_config = Some(file_config);
                }
            }
        }
        Ok(changes)
    }
}
