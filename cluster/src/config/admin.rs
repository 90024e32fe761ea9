//! [`AdminConfig`]: the `admin` keys.

use std::fmt;

/// The settings of the admin API, not yet validated.
#[derive(Default)]
pub(crate) struct AdminConfig {
    pub(crate) listen: Option<String>,
    pub(crate) token: Option<String>,
    pub(crate) token_file: Option<super::CredentialPath>,
    /// Its default depends on how a client has proved its right.
    pub(crate) allow_writes: Option<bool>,
}

impl fmt::Debug for AdminConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AdminConfig")
            .field("listen", &self.listen)
            .field("token", &self.token.as_ref().map(|_| "<redacted>"))
            .field("token_file", &self.token_file)
            .field("allow_writes", &self.allow_writes)
            .finish()
    }
}
