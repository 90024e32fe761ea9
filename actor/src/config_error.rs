//! [`ConfigError`]: the error for an invalid setting.

use thiserror::Error;

/// The error for an invalid setting of a mailbox, a pool or a node, or for an invalid admin token.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("invalid setting `{key}`: {reason}")]
pub struct ConfigError {
    key: &'static str,
    reason: Box<str>,
}

impl ConfigError {
    #[cold]
    pub(crate) fn new(key: &'static str, reason: &str) -> Self {
        Self {
            key,
            reason: reason.into(),
        }
    }

    /// Returns the name of the setting, such as `mailbox.capacity`.
    #[must_use]
    pub fn key(&self) -> &str {
        self.key
    }

    /// Returns why the setting is invalid. The wording can change between releases.
    #[must_use]
    pub fn reason(&self) -> &str {
        &self.reason
    }
}
