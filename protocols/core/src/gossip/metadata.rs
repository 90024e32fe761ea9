//! [`Metadata`]: what a node tells of itself.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// What a node tells of itself: tags, which say what it is for, and values by key. All members know
/// it, so it has to be small.
///
/// ```
/// use greenroom_protocols_core::gossip::Metadata;
///
/// let profile = Metadata::default().tag("database")?.set("version", "17.2")?;
/// assert!(profile.has_tag("database"));
/// assert_eq!(profile.get("version"), Some("17.2"));
///
/// let error = profile.set("notes", "x".repeat(5_000)).unwrap_err();
/// assert!(error.to_string().starts_with("a profile of 5024 bytes is too large"));
/// # Ok::<(), greenroom_protocols_core::gossip::MetadataTooLarge>(())
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "UncheckedMetadata")]
pub struct Metadata {
    tags: BTreeSet<String>,
    values: BTreeMap<String, String>,
}

/// One that was read, and may be too large.
#[derive(Deserialize)]
struct UncheckedMetadata {
    tags: BTreeSet<String>,
    values: BTreeMap<String, String>,
}

/// What would be too much for all members to keep.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "a profile of {size} bytes is too large: all members keep it, so it has {} at most",
    Metadata::MAX_SIZE
)]
pub struct MetadataTooLarge {
    size: usize,
}

impl Metadata {
    /// The most bytes of all tags, keys and values: ten thousand members then need 10 MB, and
    /// several profiles fit a message.
    pub const MAX_SIZE: usize = 1_024;

    /// Adds a tag.
    ///
    /// # Errors
    ///
    /// [`MetadataTooLarge`] past the [limit](Self::LIMIT).
    pub fn tag(mut self, tag: impl Into<String>) -> Result<Self, MetadataTooLarge> {
        self.tags.insert(tag.into());
        self.validated()
    }

    /// Sets a value, in place of the one that the key had.
    ///
    /// # Errors
    ///
    /// [`MetadataTooLarge`] past the [limit](Self::LIMIT).
    pub fn set(
        mut self,
        key: impl Into<String>,
        value: impl Into<String>,
    ) -> Result<Self, MetadataTooLarge> {
        self.values.insert(key.into(), value.into());
        self.validated()
    }

    /// Takes a value away.
    #[must_use]
    pub fn without(mut self, key: &str) -> Self {
        self.values.remove(key);
        self
    }

    /// Whether it has this tag.
    #[must_use]
    pub fn has_tag(&self, tag: &str) -> bool {
        self.tags.contains(tag)
    }

    /// The value of this key.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(String::as_str)
    }

    /// All tags, in their order.
    pub fn tags(&self) -> impl Iterator<Item = &str> {
        self.tags.iter().map(String::as_str)
    }

    /// All keys and values, in the order of the keys.
    pub fn values(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values.iter().map(|(key, value)| (&**key, &**value))
    }

    /// The bytes of all tags, keys and values.
    pub(super) fn size(&self) -> usize {
        let values = self.values().map(|(key, value)| key.len() + value.len());
        self.tags().map(str::len).sum::<usize>() + values.sum::<usize>()
    }

    fn validated(self) -> Result<Self, MetadataTooLarge> {
        match self.size() {
            size if size > Self::MAX_SIZE => Err(MetadataTooLarge { size }),
            _ => Ok(self),
        }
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
