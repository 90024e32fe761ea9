//! [`Registry`]: named pipelines that keep their state when they are reconfigured.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;

use super::error::RegistryError;
use crate::pipeline::{Pipeline, PipelineBuilder};

/// A collection of named pipelines that can be reconfigured at runtime. Clones share the same
/// collection.
///
/// Add pipelines in code with [`insert`](Self::insert), or from a configuration file (feature
/// `config`). In both cases the settings can change while calls are in flight. Every handle to a
/// pipeline uses the new settings, and the policies keep their statistics and outstanding permits.
///
/// # Examples
///
/// ```
/// use greenroom_resilience::registry::Registry;
/// use greenroom_resilience::{CircuitBreakerConfig, BulkheadConfig, Pipeline};
///
/// let registry = Registry::new();
/// let builder = Pipeline::builder("inventory").bulkhead(BulkheadConfig::max_concurrent_calls(8));
/// let inventory = registry.insert(builder.clone())?;
///
/// registry.update(builder.circuit_breaker(CircuitBreakerConfig::failure_rate(0.5)))?;
/// assert!(registry.get("inventory").is_some());
/// # drop(inventory); // This handle now has a circuit breaker.
/// # Ok::<(), greenroom_resilience::registry::RegistryError>(())
/// ```
#[derive(Clone, Default)]
#[doc(alias = "ResiliencePipelineRegistry")]
#[doc(alias = "PolicyRegistry")]
#[doc(alias = "CircuitBreakerRegistry")]
pub struct Registry {
    pub(super) shared: Arc<Shared>,
}

#[derive(Default)]
pub(super) struct Shared {
    #[cfg(feature = "config")]
    pub(super) seed: Option<u64>,
    /// The classifiers of all pipelines that files define.
    #[cfg(feature = "config")]
    pub(super) error_classifiers: crate::error_classifiers::ErrorClassifiers,
    /// The pipelines by name. The lock also serializes configuration changes.
    pub(super) entries: Mutex<BTreeMap<Arc<str>, Entry>>,
}

pub(super) struct Entry {
    pub(super) pipeline: Pipeline,
    /// The file that defines the pipeline and its settings, or `None` if it is defined in code.
    #[cfg(feature = "config")]
    pub(super) file_config: Option<super::config::FileConfig>,
}

impl Entry {
    /// Returns the name of the file that defines the pipeline, if any.
    fn file(&self) -> Option<Arc<str>> {
        #[cfg(feature = "config")]
        let file = self
            .file_config
            .as_ref()
            .map(|file_config| Arc::clone(&file_config.file));
        #[cfg(not(feature = "config"))]
        let file = None;
        file
    }
}

impl Registry {
    /// Creates an empty registry.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Builds a pipeline, registers it under the builder's name and returns a handle to it.
    ///
    /// # Errors
    ///
    /// Returns [`AlreadyExists`](RegistryError::AlreadyExists) if the name is in use, or
    /// [`Pipeline`](RegistryError::Pipeline) if the configuration is invalid.
    pub fn insert(&self, builder: PipelineBuilder) -> Result<Pipeline, RegistryError> {
        let name = Arc::clone(builder.name());
        let mut entries = self.shared.entries.lock();
        if entries.contains_key(&name) {
            return Err(RegistryError::AlreadyExists(name));
        }

        let pipeline = Pipeline::new_reloadable(builder)
            .map_err(|error| RegistryError::Pipeline(Arc::clone(&name), error))?;
        let entry = Entry {
            pipeline: pipeline.clone(),
            #[cfg(feature = "config")]
            file_config: None,
        };
        entries.insert(name, entry);
        drop(entries);

        pipeline.log_lints();
        Ok(pipeline)
    }

    /// Replaces the policies of the pipeline that has the builder's name.
    ///
    /// Policies that the pipeline already has keep their state, unless the new settings cannot use
    /// it, as when a throttle's window length changes. Added policies start with empty state, and
    /// the state of removed policies is discarded. Calls in flight finish with the set of policies
    /// that they started with, but may see those policies' new settings.
    ///
    /// # Errors
    ///
    /// Returns [`NotFound`](RegistryError::NotFound) if there is no such pipeline,
    /// [`ManagedByFile`](RegistryError::ManagedByFile) if a configuration file defines it, or
    /// [`Pipeline`](RegistryError::Pipeline) if the configuration is invalid.
    #[expect(clippy::needless_pass_by_value, reason = "consistent with `insert`")]
    pub fn update(&self, builder: PipelineBuilder) -> Result<(), RegistryError> {
        let name = Arc::clone(builder.name());
        let entries = self.shared.entries.lock();
        let Some(entry) = entries.get(&name) else {
            return Err(RegistryError::NotFound(name));
        };
        if let Some(file) = entry.file() {
            return Err(RegistryError::ManagedByFile { name, file });
        }

        let pipeline = entry.pipeline.clone();
        let result = pipeline.reconfigure(&builder);
        drop(entries);

        result.map_err(|error| RegistryError::Pipeline(name, error))?;
        pipeline.log_lints();
        Ok(())
    }

    /// Returns a handle to the pipeline called `name`. The lookup takes a lock, so store the handle
    /// if it is used often.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<Pipeline> {
        let entries = self.shared.entries.lock();
        entries.get(name).map(|entry| entry.pipeline.clone())
    }

    /// Removes the pipeline called `name` and returns it. Existing handles keep working.
    ///
    /// If a configuration file defines the pipeline, the next load recreates it with empty state.
    #[expect(clippy::must_use_candidate, reason = "the result is rarely needed")]
    pub fn remove(&self, name: &str) -> Option<Pipeline> {
        let removed = self.shared.entries.lock().remove(name);
        removed.map(|entry| entry.pipeline)
    }

    /// Returns the names of all pipelines in sorted order.
    #[must_use]
    pub fn names(&self) -> Vec<Arc<str>> {
        self.shared.entries.lock().keys().cloned().collect()
    }
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Registry").field(&self.names()).finish()
    }
}
