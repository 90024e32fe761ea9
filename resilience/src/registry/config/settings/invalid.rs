//! [`InvalidSetting`]: a validation error, and the key that caused it.

use crate::config_error::ConfigError;

/// A validation error in the settings of one pipeline.
pub(in crate::registry::config) struct InvalidSetting {
    /// The path of the setting relative to its pipeline. If several settings are involved, it is
    /// the one most likely to need changing.
    pub(in crate::registry::config) path: String,
    pub(in crate::registry::config) message: String,
}

impl InvalidSetting {
    pub(super) fn one_of(table: &str, first: &str, second: &str) -> Self {
        Self {
            path: table.to_owned(),
            message: format!("set exactly one of `{first}` and `{second}`"),
        }
    }
}

/// Returns the `value` of `key` in `table`, or an error if it is missing.
pub(super) fn required<T>(value: Option<T>, table: &str, key: &str) -> Result<T, InvalidSetting> {
    value.ok_or_else(|| InvalidSetting {
        path: table.to_owned(),
        message: format!("missing required key `{key}`"),
    })
}

impl From<ConfigError> for InvalidSetting {
    fn from(error: ConfigError) -> Self {
        let message = match error.key() {
            // The error's own remedy names methods, which a file cannot call.
            "idempotent" => {
                "required because a retry or a hedge may execute a call twice; set to true if \
                 that is safe, or else to false"
            }
            _ => error.reason(),
        };

        Self {
            path: error.key().to_owned(),
            message: message.to_owned(),
        }
    }
}
