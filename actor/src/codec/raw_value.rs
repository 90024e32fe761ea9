//! Deferred decoding of a part of a record.

use serde::{Deserialize, Serialize};

use super::Stored;

/// The name by which the serializer and the deserializer recognize [`RawValue`].
pub(super) const RAW: &str = "greenroom::RawValue";

/// A part of a record that is left encoded, so that a generic wrapper can pass it to the migration
/// hook of the type it wraps. It does not work inside `flatten`, `tag` or `untagged`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename = "greenroom::RawValue")]
pub struct RawValue(#[serde(with = "serde_bytes")] Vec<u8>);

impl RawValue {
    /// Pairs this still-encoded value with the schema version `version`, as input for a migration
    /// hook.
    #[must_use]
    pub fn as_stored(&self, version: u32) -> Stored<'_> {
        Stored {
            version,
            value: &self.0,
        }
    }
}
