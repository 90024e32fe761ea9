//! [`PasswordSource`]: a password that can change while the process runs.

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
    let text = fs::read_to_string(path).map_err(|error| {
        let path = path.display();
        Failure::message(format!("cannot read the `password_file` {path}: {error}"))
    })?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}
