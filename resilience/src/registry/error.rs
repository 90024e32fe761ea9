//! [`RegistryError`]: the error for a failed insert or update.

use std::sync::Arc;

use thiserror::Error;

use crate::config_error::ConfigError;

/// The error for a failed insert or update of a pipeline. The registry is unchanged.
#[derive(Debug, Clone, PartialEq, Error)]
#[non_exhaustive]
pub enum RegistryError {
    /// A pipeline with this name already exists. Choose another name, or
    /// [update](super::Registry::update) the existing pipeline.
    #[error("pipeline {0:?} already exists in the registry")]
    AlreadyExists(Arc<str>),
    /// No pipeline with this name exists. [Insert](super::Registry::insert) it first.
    #[error("cannot update pipeline {0:?}: not found in the registry")]
    NotFound(Arc<str>),
    /// A configuration file defines the pipeline, so the next reload would overwrite the update.
    /// Edit the file instead.
    #[error("cannot update pipeline {name:?}: it is defined in {file}; edit that file instead")]
    ManagedByFile {
        /// The name of the pipeline that could not be updated.
        name: Arc<str>,
        /// The name of the configuration file that defines the pipeline.
        file: Arc<str>,
    },
    /// The configuration of the named pipeline is invalid.
    #[error("invalid configuration for pipeline {0:?}: {1}")]
    Pipeline(Arc<str>, #[source] ConfigError),
}
