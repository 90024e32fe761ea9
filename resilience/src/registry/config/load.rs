//! Loading of a configuration file into a registry. A file is applied in full or not at all.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::changes::{ConfigChange, ConfigChanges};
use super::diagnostic::Diagnostic;
use super::document::{self, Instances};
use super::error::ConfigFileError;
use super::read_file;
use super::watcher::ConfigWatcher;
use crate::classification::Classification;
use crate::error_classifiers::from_predicate;
use crate::parsing::without_bom;
use crate::pipeline::Pipeline;
use crate::registry::Registry;
use crate::registry::registry::{Entry, Shared};

/// The file that defines a pipeline, and the settings last loaded from it.
pub(in crate::registry) struct FileConfig {
    pub(in crate::registry) file: Arc<str>,
    settings: toml::Table,
}

#[cfg(feature = "config")]
impl Registry {
    /// Creates an empty registry that uses `seed` as the [RNG
    /// seed](crate::pipeline::PipelineBuilder::seed) of every pipeline loaded from a file.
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

    /// Says which errors of type `E` are failures, for all pipelines that this registry has loaded
    /// from files or will load. See
    /// [`PipelineBuilder::fails_when`](crate::pipeline::PipelineBuilder::fails_when).
    pub fn fails_when<E: fmt::Display + fmt::Debug + Send + Sync + 'static>(
        &self,
        is_failure: impl Fn(&E) -> bool + Send + Sync + 'static,
    ) {
        self.classify_errors(from_predicate(is_failure));
    }

    /// Like [`fails_when`](Self::fails_when), but `classify` also says whether a failure may have
    /// had an effect.
    pub fn classify_errors<E: fmt::Display + fmt::Debug + Send + Sync + 'static>(
        &self,
        classify: impl Fn(&E) -> Classification + Send + Sync + 'static,
    ) {
        self.shared.error_classifiers.insert(classify);
    }

    /// Loads the configuration file at `path` and returns the changes. On the first load, every
    /// pipeline is reported as added.
    ///
    /// Existing pipelines are updated in place, so all their handles use the new settings; see
    /// [`update`](Self::update) for the state that they keep. Pipelines that the file no longer
    /// defines are removed. Pipelines defined in code or in other files are not affected.
    ///
    /// This method does blocking file I/O. [`watch`](Self::watch) reads the file without blocking.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigFileError`] if the file cannot be read or is invalid. The registry is then
    /// unchanged.
    pub fn load(&self, path: impl AsRef<Path>) -> Result<ConfigChanges, ConfigFileError> {
        let path = path.as_ref();
        let text = read_file::read(path)?;
        self.load_str(&read_file::display_name(path), &text)
    }

    /// Loads a configuration from `text`, like [`load`](Self::load). `name` identifies the source
    /// and must end in `.toml` or `.json`, which selects the format.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigFileError`] if the configuration is invalid. The registry is unchanged.
    ///
    /// # Examples
    ///
    /// ```
    /// use greenroom_resilience::registry::Registry;
    ///
    /// let registry = Registry::new();
    /// let result = registry.load_str("app.toml", "[instances.billing]\ntimeout = \"2 parsecs\"");
    /// assert_eq!(
    ///     result.unwrap_err().to_string(),
    ///     "app.toml:2:11: instances.billing.timeout: invalid value: string \"2 parsecs\", \
    ///      expected a duration such as \"250ms\" or false",
    /// );
    /// ```
    pub fn load_str(&self, name: &str, text: &str) -> Result<ConfigChanges, ConfigFileError> {
        let file: Arc<str> = name.into();
        if text.len() as u64 > read_file::MAX_FILE_SIZE {
            return Err(ConfigFileError::TooLarge { file });
        }

        let text = without_bom(text);
        if text.trim().is_empty() {
            return Err(ConfigFileError::Empty { file });
        }

        let instances = document::parse(&file, text)?;
        let names: Vec<_> = instances.keys().cloned().collect();
        let changes = self.apply(&file, instances)?;

        // Logging runs user code, so it waits until `apply` has released the registry's lock.
        for pipeline in names.iter().filter_map(|name| self.get(name)) {
            pipeline.log_lints();
        }

        Ok(changes)
    }

    /// Returns a [`ConfigWatcher`] that reloads the file at `path` when its contents change.
    pub fn watch(&self, path: impl Into<PathBuf>) -> ConfigWatcher {
        ConfigWatcher::new(self.clone(), path.into())
    }

    /// Adds, updates and removes the pipelines of `file` to match `instances`. Fails and changes
    /// nothing if a name is already defined in code or another file.
    fn apply(
        &self,
        file: &Arc<str>,
        instances: Instances,
    ) -> Result<ConfigChanges, ConfigFileError> {
        let mut entries = self.shared.entries.lock();
        let is_from_this_file = |entry: &Entry| {
            entry
                .file_config
                .as_ref()
                .is_some_and(|owner| read_file::is_same_path(&owner.file, file))
        };

        for name in instances.keys() {
            let entry = entries.get(name.as_str());
            if entry.is_some_and(|entry| !is_from_this_file(entry)) {
                let message = "pipeline is already defined in code or in another file; rename it";
                return Err(Diagnostic::new(file, &format!("instances.{name}"), message).into());
            }
        }

        let mut changes = ConfigChanges::default();
        let is_removed =
            |name: &str, entry: &Entry| is_from_this_file(entry) && !instances.contains_key(name);
        for (pipeline, _) in entries.extract_if(.., |name, entry| is_removed(name, entry)) {
            changes.list.push(ConfigChange::Removed { pipeline });
        }

        for (name, instance) in instances {
            let name: Arc<str> = name.into();
            let file_config = FileConfig {
                file: Arc::clone(file),
                settings: instance.settings,
            };
            let builder = match self.shared.seed {
                Some(seed) => instance.builder.seed(seed),
                None => instance.builder,
            };
            let builder = builder.with_error_classifiers(self.shared.error_classifiers.clone());

            let already_validated = "the policies were validated during parsing";
            match entries.get_mut(&name) {
                None => {
                    let entry = Entry {
                        pipeline: Pipeline::new_reloadable(builder).expect(already_validated),
                        file_config: Some(file_config),
                    };
                    entries.insert(Arc::clone(&name), entry);
                    changes.list.push(ConfigChange::Added { pipeline: name });
                }
                Some(entry) => {
                    entry
                        .pipeline
                        .reconfigure(&builder)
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
