//! Member metadata: tags and key/value pairs.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The tags and key/value pairs that a node advertises. Tags typically name the node's roles. Every
/// member stores a copy, so the size is limited to [`MAX_SIZE`](Self::MAX_SIZE).
///
/// ```
/// use greenroom_protocols_core::gossip::Metadata;
///
/// let metadata = Metadata::default().tag("database")?.set("version", "17.2")?;
/// assert!(metadata.has_tag("database"));
/// assert_eq!(metadata.get("version"), Some("17.2"));
///
/// let error = metadata.set("notes", "x".repeat(5_000)).unwrap_err();
/// assert!(error.to_string().starts_with("member metadata of 5024 bytes exceeds the limit"));
/// # Ok::<(), greenroom_protocols_core::gossip::MetadataTooLarge>(())
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "UncheckedMetadata")]
pub struct Metadata {
    tags: BTreeSet<String>,
    values: BTreeMap<String, String>,
}

/// Deserialized metadata whose size has not been validated yet.
#[derive(Deserialize)]
struct UncheckedMetadata {
    tags: BTreeSet<String>,
    values: BTreeMap<String, String>,
}

/// The error returned when metadata would exceed [`Metadata::MAX_SIZE`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "member metadata of {size} bytes exceeds the limit of {} bytes",
    Metadata::MAX_SIZE
)]
pub struct MetadataTooLarge {
    size: usize,
}

impl Metadata {
    /// The maximum total size of all tags, keys and values, in bytes. At this size, 10,000 members
    /// need 10 MB, and the metadata of several members fits in one message.
    pub const MAX_SIZE: usize = 1_024;

    /// Adds a tag: a label that the node advertises to the cluster, such as the name of a role.
    ///
    /// # Errors
    ///
    /// Returns [`MetadataTooLarge`] if the result would exceed [`MAX_SIZE`](Self::MAX_SIZE).
    pub fn tag(mut self, tag: impl Into<String>) -> Result<Self, MetadataTooLarge> {
        self.tags.insert(tag.into());
        self.validated()
    }

    /// Sets `key` to `value`, replacing any previous value.
    ///
    /// # Errors
    ///
    /// Returns [`MetadataTooLarge`] if the result would exceed [`MAX_SIZE`](Self::MAX_SIZE).
    pub fn set(
        mut self,
        key: impl Into<String>,
        value: impl Into<String>,
    ) -> Result<Self, MetadataTooLarge> {
        self.values.insert(key.into(), value.into());
        self.validated()
    }

    /// Removes `key` and its value.
    #[must_use]
    pub fn without(mut self, key: &str) -> Self {
        self.values.remove(key);
        self
    }

    /// Returns `true` if the node advertises the label `tag`, such as the name of a role.
    #[must_use]
    pub fn has_tag(&self, tag: &str) -> bool {
        self.tags.contains(tag)
    }

    /// Returns the value of `key`, if it is set.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(String::as_str)
    }

    /// Returns all tags in sorted order.
    pub fn tags(&self) -> impl Iterator<Item = &str> {
        self.tags.iter().map(String::as_str)
    }

    /// Returns all key/value pairs, sorted by key.
    pub fn values(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values.iter().map(|(key, value)| (&**key, &**value))
    }

    /// Returns the total size of all tags, keys and values, in bytes.
    pub(super) fn size(&self) -> usize {
        let values = self.values().map(|(key, value)| key.len() + value.len());
        self.tags().map(str::len).sum::<usize>() + values.sum::<usize>()
    }

    fn validated(self) -> Result<Self, MetadataTooLarge> {
        let size = self.size();
        if size > Self::MAX_SIZE {
            return Err(MetadataTooLarge { size });
        }

        Ok(self)
    }
}

impl TryFrom<UncheckedMetadata> for Metadata {
    type Error = MetadataTooLarge;

    fn try_from(
        UncheckedMetadata { tags, values }: UncheckedMetadata,
    ) -> Result<Self, MetadataTooLarge> {
        Self { tags, values }.validated()
    }
}
