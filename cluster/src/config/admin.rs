//! [`AdminConfig`]: the `admin` keys.

use std::fmt;
use std::path::PathBuf;

use super::settings::Value;

/// The settings of the admin API, not yet validated.
#[derive(Default)]
pub(crate) struct AdminConfig {
    pub(crate) listen: Option<String>,
    pub(crate) token: Option<String>,
    pub(crate) token_file: Option<PathBuf>,
    pub(crate) allow_writes: bool,
}

impl AdminConfig {
    pub(crate) fn set_listen(&mut self, address: String) -> Result<(), String> {
        if cfg!(not(feature = "axum")) {
            return Err("enable the `axum` feature of greenroom-cluster".to_owned());
        }
        self.listen = Some(address);
        Ok(())
    }

    /// Sets `admin.token`. The error omits the value, because it is a secret.
    pub(crate) fn set_token(&mut self, value: &Value) -> Result<(), String> {
        let (Value::Untyped(token) | Value::String(token)) = value else {
            return Err("expected a string".to_owned());
        };
        self.token = Some(token.clone());
        Ok(())
    }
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
