//! [`CredentialPath`]: a setting that names a file with a credential.

use std::fmt;
use std::ops::Deref;
use std::path::{Path, PathBuf};

/// The path of a file with a key or a token. `Debug` shows it only if the file exists, because a
/// common mistake is to give the contents instead.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct CredentialPath(pub(super) PathBuf);

impl Deref for CredentialPath {
    type Target = PathBuf;

    fn deref(&self) -> &PathBuf {
        &self.0
    }
}

impl AsRef<Path> for CredentialPath {
    fn as_ref(&self) -> &Path {
        &self.0
    }
}

impl fmt::Debug for CredentialPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.exists() {
            self.0.fmt(f)
        } else {
            f.write_str("<no such file>")
        }
    }
}
