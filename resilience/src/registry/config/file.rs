//! Reads a file, within bounds.

use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, absolute};
use std::sync::Arc;

use super::error::ConfigError;

/// The largest file that is read, in bytes: a MiB, some thousands of pipelines.
pub const MAX_FILE_SIZE: u64 = 1 << 20;

/// What a file is called where something is said of it: as it was given.
pub(super) fn display_name(path: &Path) -> Arc<str> {
    path.display().to_string().into()
}

/// Whether two names are those of one file, as `app.toml` and `./app.toml` are. Links are left as
/// they are, since what they lead to is exchanged.
pub(super) fn is_same_path(a: &str, b: &str) -> bool {
    let absolute_path = |name| absolute(name).ok();
    a == b || absolute_path(a).is_some_and(|a| Some(a) == absolute_path(b))
}

/// The text of a file that has one. Once it is open, it stays the same file, whatever is renamed.
pub(super) fn read(path: &Path) -> Result<String, ConfigError> {
    let file = display_name(path);
    let read_error = |error| ConfigError::Read {
        file: Arc::clone(&file),
        error,
    };
    // Asked first: to open a pipe would wait for its writer.
    if !fs::metadata(path).map_err(read_error)?.is_file() {
        return Err(ConfigError::NotAFile { file });
    }
    let mut bytes = Vec::new();
    let opened = File::open(path).map_err(read_error)?;
    let read_result = opened.take(MAX_FILE_SIZE + 1).read_to_end(&mut bytes);
    read_result.map_err(read_error)?;
    if bytes.len() as u64 > MAX_FILE_SIZE {
        return Err(ConfigError::TooLarge { file });
    }
    let text = String::from_utf8(bytes).map_err(|error| {
        let valid_up_to = error.utf8_error().valid_up_to();
        let file = Arc::clone(&file);
        ConfigError::InvalidUtf8 { file, valid_up_to }
    })?;
    if text.trim().is_empty() {
        return Err(ConfigError::Empty { file });
    }
    Ok(text)
}
