//! [`ConfigError`]: why a configuration file changed nothing.

use std::io;
use std::sync::Arc;

use thiserror::Error;

use super::diagnostic::Diagnostics;
use super::file::MAX_FILE_SIZE;

/// Why a configuration file changed nothing: all pipelines are as they were.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The file could not be read: it is not there, not to be read by this process, or was taken
    /// away meanwhile.
    #[error("{file}: {error}")]
    Read {
        /// The file.
        file: Arc<str>,
        /// What the system said.
        error: io::Error,
    },
    /// It is a directory, a pipe or a device. Name a file.
    #[error("{file}: not a file")]
    NotAFile {
        /// The path.
        file: Arc<str>,
    },
    /// The file is larger than [`MAX_FILE_SIZE`]. It is hardly a configuration; if it is, make several
    /// files of it.
    #[error("{file}: over the most a configuration can have, {MAX_FILE_SIZE} bytes")]
    TooLarge {
        /// The file.
        file: Arc<str>,
    },
    /// There is nothing in the file, as in one that is just being written. To have no pipelines,
    /// write an empty table of `instances`.
    #[error("{file}: empty")]
    Empty {
        /// The file.
        file: Arc<str>,
    },
    /// The file is not text.
    #[error("{file}: not UTF-8 after {valid_up_to} bytes")]
    InvalidUtf8 {
        /// The file.
        file: Arc<str>,
        /// How many bytes of it are.
        valid_up_to: usize,
    },
    /// The name says neither TOML nor JSON. Let it end in `.toml` or `.json`.
    #[error("{file}: neither .toml nor .json")]
    UnknownFormat {
        /// The file.
        file: Arc<str>,
    },
    /// What is in it is not right.
    #[error(transparent)]
    Invalid(#[from] Diagnostics),
}
