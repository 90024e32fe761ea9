//! [`ConfigError`]: the error for a configuration file that could not be loaded.

use std::io;
use std::sync::Arc;

use thiserror::Error;

use super::diagnostic::Diagnostics;
use super::file::MAX_FILE_SIZE;

/// The error for a configuration file that could not be loaded. The registry is unchanged.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The file could not be read, for example because it is missing or permission was denied.
    #[error("{file}: failed to read configuration file: {error}")]
    Read {
        /// The file name.
        file: Arc<str>,
        /// The underlying I/O error.
        #[source]
        error: io::Error,
    },
    /// The path refers to a directory, pipe or device instead of a regular file.
    #[error("{file}: configuration path is not a regular file")]
    NotAFile {
        /// The path that was given as the configuration file.
        file: Arc<str>,
    },
    /// The file is larger than [`MAX_FILE_SIZE`]. Check the path, or split the configuration into
    /// several files.
    #[error("{file}: configuration file exceeds the limit of {MAX_FILE_SIZE} bytes")]
    TooLarge {
        /// The file name.
        file: Arc<str>,
    },
    /// The file is empty, possibly because it is still being written. To configure no pipelines,
    /// write an empty `instances` table.
    #[error("{file}: configuration file is empty")]
    Empty {
        /// The file name.
        file: Arc<str>,
    },
    /// The file is not valid UTF-8.
    #[error("{file}: invalid UTF-8 at byte offset {valid_up_to}")]
    InvalidUtf8 {
        /// The file name.
        file: Arc<str>,
        /// The length of the valid UTF-8 prefix, in bytes.
        valid_up_to: usize,
    },
    /// The file name does not end in `.toml` or `.json`.
    #[error("{file}: unknown configuration format; use a .toml or .json extension")]
    UnknownFormat {
        /// The file name.
        file: Arc<str>,
    },
    /// The file has syntax errors or invalid settings.
    #[error(transparent)]
    Invalid(#[from] Diagnostics),
}
