//! [`ConfigFileError`]: the error for a configuration file that could not be loaded.

use std::io;
use std::sync::Arc;

use thiserror::Error;

use super::diagnostic::Diagnostic;
use super::read_file::MAX_FILE_SIZE;
use crate::parsing::SAVE_AS_UTF8;

/// The error for a configuration file that could not be loaded. The registry is unchanged.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ConfigFileError {
    /// The file could not be read, for example because it is missing or permission was denied.
    #[error("{file}: failed to read configuration file: {error}")]
    Read {
        /// The name of the configuration file that could not be read.
        file: Arc<str>,
        /// The I/O error from reading the configuration file.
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
        /// The name of the configuration file that exceeds the size limit.
        file: Arc<str>,
    },
    /// The file is empty, possibly because it is still being written. To configure no pipelines,
    /// write an empty `instances` table.
    #[error("{file}: configuration file is empty")]
    Empty {
        /// The name of the configuration file that is empty.
        file: Arc<str>,
    },
    /// The file is not valid UTF-8.
    #[error("{file}: invalid UTF-8 at byte offset {valid_up_to}; {SAVE_AS_UTF8}")]
    InvalidUtf8 {
        /// The name of the configuration file that is not valid UTF-8.
        file: Arc<str>,
        /// The byte offset of the first invalid UTF-8 sequence in the configuration file.
        valid_up_to: usize,
    },
    /// The file name does not end in `.toml` or `.json`.
    #[error("{file}: unknown configuration format; use a .toml or .json extension")]
    UnknownFormat {
        /// The name of the configuration file whose extension is not `.toml` or `.json`.
        file: Arc<str>,
    },
    /// The file has a syntax error or an invalid setting.
    #[error(transparent)]
    Invalid(#[from] Diagnostic),
}
