//! [`ConfigError`]: the error for an invalid setting.

use thiserror::Error;

/// The error for an invalid setting of a cluster or a protocol.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("invalid {subject} configuration: `{key}`: {reason}")]
pub struct ConfigError {
    subject: &'static str,
    key: Box<str>,
    reason: Box<str>,
}

impl ConfigError {
    /// Returns the name of the setting: that of a setter or a parameter, such as `probe_interval`,
    /// a key or a section of a cluster's configuration, such as `node.listen`, or an unknown
    /// environment variable. If settings conflict, the reason names the others.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Returns what is wrong with the setting. The wording can change in any release.
    #[must_use]
    pub fn reason(&self) -> &str {
        &self.reason
    }
}

impl ConfigError {
    /// Creates an error for the setting `key` of `subject`, such as `"Raft"`.
    #[must_use]
    #[doc(hidden)]
    pub fn new(subject: &'static str, key: &str, reason: &str) -> Self {
        Self {
            subject,
            key: key.into(),
            reason: reason.into(),
        }
    }
}
