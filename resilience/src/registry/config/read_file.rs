//! Reading of configuration files, with a size limit.

use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, absolute};
use std::sync::Arc;

use super::error::ConfigFileError;

/// The maximum size of a configuration file in bytes: 1 MiB, enough for thousands of pipelines.
pub const MAX_FILE_SIZE: u64 = 1 << 20;

/// Returns the name of the file for use in messages: the path as the caller passed it.
pub(super) fn display_name(path: &Path) -> Arc<str> {
    path.display().to_string().into()
}

/// Returns whether two paths are equal once made absolute, such as `app.toml` and `./app.toml`.
/// Symlinks are not resolved, because their target may be swapped to update the file.
pub(super) fn is_same_path(a: &str, b: &str) -> bool {
    let absolute_path = |name| absolute(name).ok();
    a == b || absolute_path(a).is_some_and(|a| Some(a) == absolute_path(b))
}

/// Reads a non-empty UTF-8 file. The file is opened once, so a concurrent rename cannot mix two
/// versions.
pub(super) fn read(path: &Path) -> Result<String, ConfigFileError> {
    let file = display_name(path);
    let read_error = |error| ConfigFileError::Read {
        file: Arc::clone(&file),
        error,
    };

    // Check the type first, because opening a FIFO blocks until it has a writer.
    if !fs::metadata(path).map_err(read_error)?.is_file() {
        return Err(ConfigFileError::NotAFile { file });
    }

    // Read one byte more than the limit, to detect a file that exceeds it.
    let mut bytes = Vec::new();
    File::open(path)
        .map_err(read_error)?
        .take(MAX_FILE_SIZE + 1)
        .read_to_end(&mut bytes)
        .map_err(read_error)?;
    if bytes.len() as u64 > MAX_FILE_SIZE {
        return Err(ConfigFileError::TooLarge { file });
    }

    let text = String::from_utf8(bytes).map_err(|error| ConfigFileError::InvalidUtf8 {
        file: Arc::clone(&file),
        valid_up_to: error.utf8_error().valid_up_to(),
    })?;
    if text.trim().is_empty() {
        return Err(ConfigFileError::Empty { file });
    }

    Ok(text)
}
