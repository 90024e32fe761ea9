//! The secret in the user's home directory, for nodes on one host that have no other credentials.
//!
//! # Design
//!
//! The file is written once, under an exclusive lock, and read under a shared one. So nodes that
//! start together end up with one secret. An empty file is one whose creator has not got the lock
//! yet, or has crashed, and counts as missing.

use std::env::home_dir;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use tokio::task::spawn_blocking;

use super::secret::SecretKey;
use crate::config_error::ConfigError;

const FILE_NAME: &str = ".greenroom-secret";

const REMEDY: &str = "correct that, or give all nodes the same secret in this setting, such as one \
                      from `openssl rand -hex 32`";

/// What to do if the user has no secret yet.
#[derive(Clone, Copy)]
pub(in crate::remote) enum IfMissing {
    Create,
    Fail,
}

/// Returns the key of the user's secret.
pub(in crate::remote) async fn load(if_missing: IfMissing) -> Result<SecretKey, ConfigError> {
    let refuse = |cause: &str| ConfigError::new("secret", &format!("not set, and {cause}"));

    // With a relative path, nodes in different directories would have different secrets.
    let Some(home) = home_dir().filter(|home| home.is_absolute()) else {
        let cause = format!("the user has no home directory for {FILE_NAME}; {REMEDY}");
        return Err(refuse(&cause));
    };

    let path = home.join(FILE_NAME);
    let owned_path = path.clone();
    let loaded = spawn_blocking(move || load_from(&owned_path, if_missing)).await;

    loaded
        .unwrap_or_else(|error| Err(error.into()))
        .map_err(|error| {
            refuse(&format!(
                "{} is unusable: {error}; {REMEDY}",
                path.display()
            ))
        })
}

fn load_from(path: &Path, if_missing: IfMissing) -> io::Result<SecretKey> {
    // Reading comes first, because the file or its volume may be read-only.
    let secret = match (read(path)?, if_missing) {
        (Some(secret), _) => secret,
        (None, IfMissing::Create) => create(path)?,
        (None, IfMissing::Fail) => return Err(io::ErrorKind::NotFound.into()),
    };

    SecretKey::derive(&secret).map_err(|error| io::Error::other(error.reason()))
}

fn read(path: &Path) -> io::Result<Option<String>> {
    match File::open(path) {
        Ok(file) => {
            file.lock_shared()?;
            read_private(&file)
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Stores a new secret, unless another process is first. Returns the stored one.
fn create(path: &Path) -> io::Result<String> {
    let mut options = File::options();
    options.read(true).append(true).create(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);

    let mut file = options.open(path)?;
    file.lock()?;
    if let Some(secret) = read_private(&file)? {
        return Ok(secret);
    }

    // A system's randomness can have a known seed.
    let mut random = [0; 32];
    aws_lc_rs::rand::fill(&mut random).map_err(io::Error::other)?;
    let secret = random.map(|byte| format!("{byte:02x}")).concat() + "\n";

    file.write_all(secret.as_bytes())?;
    file.sync_all()?;
    Ok(secret)
}

/// Returns the contents of `file`, unless it is empty. Fails if other users have access to it.
fn read_private(file: &File) -> io::Result<Option<String>> {
    #[cfg(unix)]
    if std::os::unix::fs::MetadataExt::mode(&file.metadata()?) & 0o077 != 0 {
        return Err(io::Error::other(
            "other users have access to it, which `chmod 600` ends",
        ));
    }

    let secret = io::read_to_string(file)?;
    Ok((!secret.is_empty()).then_some(secret))
}
