//! [`ClusterError`].

use std::path::PathBuf;

use greenroom::Failure;
use greenroom_protocols::ConfigError;
use thiserror::Error;

/// An error from starting a node or one of its components, or one that stopped the node.
#[derive(Debug, Clone, Error)]
#[non_exhaustive]
pub enum ClusterError {
    /// A setting is invalid, or names a resource that is unusable. Correct it and start again.
    #[error(transparent)]
    Config(ConfigError),
    /// A configuration file is unreadable or is not valid TOML.
    #[error("cannot read the cluster configuration from {location}: {reason}")]
    Read {
        /// The file, followed by the line if the error is in its contents.
        location: String,
        /// The I/O or syntax error.
        reason: String,
    },
    /// A file in the data directory is corrupt or missing. The node did not start, and did not
    /// change the damaged directory. Move it aside, and recover its data as `reason` describes.
    #[error("cannot start the node because its data is damaged: {reason}")]
    Corrupt {
        /// The damaged directory: `replicated` or `local` in the data directory.
        directory: PathBuf,
        /// The file, the offset and the kind of damage, followed by the remedy.
        reason: String,
    },
    /// The name of a component is invalid or already in use. Nothing was started.
    #[error("cannot start {component}: {reason}")]
    Name {
        /// The kind and name of the component, such as `log "stock"`.
        component: String,
        /// What is wrong, and how to correct it.
        reason: &'static str,
    },
    /// A component failed to start, for example because its journal is corrupt.
    #[error("failed to start {component}: {failure}")]
    Start {
        /// The kind and name of the component, such as `log "stock"`.
        component: String,
        /// The cause.
        #[source]
        failure: Failure,
    },
    /// A background task of the node panicked. This is a [fatal error](greenroom::System::fail), so
    /// restart the process.
    #[error("the node's background task `{task}` failed: {failure}")]
    Task {
        /// The name of the task, such as `coordinator failover`.
        task: String,
        /// The panic.
        #[source]
        failure: Failure,
    },
    /// The actor system shut down before the component had started.
    #[error("cannot start the component: the node is shutting down")]
    ShuttingDown,
}

impl ClusterError {
    pub(crate) fn config(key: &str, reason: impl Into<String>) -> Self {
        Self::Config(ConfigError::new("cluster", key, &reason.into()))
    }

    /// Reports the `error` of a protocol under its key in `section`.
    pub(crate) fn in_section(section: &str, error: &ConfigError) -> Self {
        Self::config(&format!("{section}.{}", error.key()), error.reason())
    }

    pub(crate) fn start(component: &str, failure: impl Into<Failure>) -> Self {
        Self::Start {
            component: component.to_owned(),
            failure: failure.into(),
        }
    }
}
