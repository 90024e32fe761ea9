//! [`PasswordSource`]: a password that can change while the process runs.

use std::fmt::Display;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use greenroom::Failure;
use tokio::task::spawn_blocking;

use super::PostgresError;

/// Returns the password for a new connection to a host.
pub(super) type PasswordSource =
    Arc<dyn Fn(&str) -> BoxFuture<'static, Result<String, Failure>> + Send + Sync>;

/// Returns a source that reads the file at `path`. It reads it once now, so that a wrong path fails
/// at the start.
pub(super) fn from_file(path: PathBuf) -> Result<PasswordSource, PostgresError> {
    read(&path).map_err(|error| PostgresError::config(error.to_string()))?;

    Ok(Arc::new(move |_| {
        let path = path.clone();
        async move { spawn_blocking(move || read(&path)).await? }.boxed()
    }))
}

fn read(path: &Path) -> Result<String, Failure> {
    let unreadable = |cause: &dyn Display| {
        let path = path.display();
        Failure::message(format!("cannot read the `password_file` {path}: {cause}"))
    };
    let bytes = fs::read(path).map_err(|error| unreadable(&error))?;

    // ASCII in UTF-16 is valid UTF-8, but no password has a zero byte.
    let text = str::from_utf8(&bytes).ok();
    let text = text.filter(|text| !text.contains('\0')).ok_or_else(|| {
        unreadable(&"it is in another encoding, such as UTF-16; save it as UTF-8")
    })?;

    let text = text.trim_start_matches('\u{feff}');
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

/// Returns the likely reason why the server has refused `password`, if its form suggests one. Each
/// of these forms could also be the real password, so none is corrected or refused beforehand.
pub(super) fn likely_mistake(password: &[u8]) -> Option<&'static str> {
    match password {
        [] => Some("the password is empty"),
        [b'"', .., b'"'] | [b'\'', .., b'\''] => {
            Some("the password is in quotes, which count as part of it")
        }
        _ if password.trim_ascii() != password => {
            Some("the password begins or ends with white space, which counts as part of it")
        }
        _ if password.contains(&b'\n') => Some("the password has several lines"),
        _ => None,
    }
}
