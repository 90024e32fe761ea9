//! [`ConfigError`]: the error for an invalid setting.

use thiserror::Error;

/// The error for an invalid setting of a policy, or for policies that cannot be combined. Nothing
/// was created or changed.
///
/// # Examples
///
/// ```
/// use greenroom_resilience::BulkheadConfig;
///
/// let error = BulkheadConfig::max_concurrent_calls(0).validate().unwrap_err();
/// assert_eq!(error.key(), "bulkhead.max_concurrent_calls");
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("invalid setting `{key}`: {reason}")]
pub struct ConfigError {
    key: Box<str>,
    reason: Box<str>,
}

impl ConfigError {
    #[cold]
    pub(crate) fn new(key: &str, reason: &str) -> Self {
        Self {
            key: key.into(),
            reason: reason.into(),
        }
    }

    /// Prefixes the key with `parent`, the setting that contains it.
    pub(crate) fn within(self, parent: &str) -> Self {
        Self::new(&format!("{parent}.{}", self.key), &self.reason)
    }

    /// Returns the path of the setting, as in a [configuration file](crate::registry): for example
    /// `retry.max_attempts`, or `retry` if that policy is misplaced. If several settings conflict,
    /// it is the one most likely to need changing.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Returns why the setting is invalid. The wording can change between releases.
    #[must_use]
    pub fn reason(&self) -> &str {
        &self.reason
    }
}
