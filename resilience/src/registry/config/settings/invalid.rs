//! [`InvalidSetting`]: a validation error, and the key that caused it.

use crate::config_error::ConfigError;

/// The path of an invalid setting relative to its pipeline, and a message. If several settings are
/// involved, the path is the one most likely to need changing.
pub(in crate::registry::config) struct InvalidSetting(
    pub(in crate::registry::config) String,
    pub(in crate::registry::config) String,
);

impl InvalidSetting {
    pub(super) fn one_of(table: &str, first: &str, second: &str) -> Self {
        let message = format!("set exactly one of `{first}` and `{second}`");
        Self(table.to_owned(), message)
    }
}

/// Returns the `value` of `key` in `table`, or an error if it is missing.
pub(super) fn required<T>(value: Option<T>, table: &str, key: &str) -> Result<T, InvalidSetting> {
    value.ok_or_else(|| InvalidSetting(table.to_owned(), format!("missing required key `{key}`")))
}

impl From<ConfigError> for InvalidSetting {
    fn from(error: ConfigError) -> Self {
        let message = match error.key() {
            // The error's own remedy names methods, which a file cannot call.
            "idempotent" => {
                "required because a hedge, or a retry after the attempt_timeout, may execute a \
                 call twice; set to true if that is safe, or else to false"
            }
            _ => error.reason(),
        };
        Self(error.key().to_owned(), message.to_owned())
    }
}
