//! [`Storage`]: the backend interface for journals.

use std::error::Error;
use std::fmt;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use greenroom_protocols_core::sharding::stable_hash;
use serde::{Deserialize, Serialize};

use crate::error_chain::format_chain;

/// The key of a record in a [`Storage`]. Keys are ordered by journal, keyspace and index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RecordKey {
    /// The hash of the journal's name.
    pub journal: u64,
    /// A namespace within the journal. The journal's owner uses one for each kind of record.
    pub keyspace: u8,
    /// The index of the record within its keyspace (a numbered namespace within the journal).
    pub index: u64,
}

impl RecordKey {
    /// The range of all keys.
    pub(super) const ALL: RangeInclusive<Self> = Self {
        journal: 0,
        keyspace: 0,
        index: 0,
    }..=Self {
        journal: u64::MAX,
        keyspace: u8::MAX,
        index: u64::MAX,
    };

    /// Returns the key of a record in the journal named `journal`.
    #[must_use]
    pub fn new(journal: &str, keyspace: u8, index: u64) -> Self {
        Self {
            journal: stable_hash(journal),
            keyspace,
            index,
        }
    }

    pub(super) fn to_bytes(self) -> [u8; 17] {
        let mut bytes = [0; 17];
        bytes[..8].copy_from_slice(&self.journal.to_le_bytes());
        bytes[8] = self.keyspace;
        bytes[9..].copy_from_slice(&self.index.to_le_bytes());
        bytes
    }

    pub(super) fn from_bytes(bytes: [u8; 17]) -> Self {
        let word = |word: Option<&[u8; 8]>| word.map_or(0, |word| u64::from_le_bytes(*word));
        Self {
            journal: word(bytes.first_chunk()),
            keyspace: bytes[8],
            index: word(bytes.last_chunk()),
        }
    }

    /// Returns the key that follows this one, or `None` for the last key.
    pub(super) fn next(self) -> Option<Self> {
        let (index, carry) = self.index.overflowing_add(1);
        let (keyspace, carry) = self.keyspace.overflowing_add(carry.into());
        Some(Self {
            journal: self.journal.checked_add(carry.into())?,
            keyspace,
            index,
        })
    }
}

/// One operation of an atomic write to a [`Storage`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteOp {
    /// Stores a record under a key, replacing any existing record.
    Put(RecordKey, Vec<u8>),
    /// Deletes all records in an inclusive range of keys.
    DeleteRange(RangeInclusive<RecordKey>),
}

impl WriteOp {
    /// Returns the ID of the journal that this operation changes.
    #[cfg(feature = "postgres")]
    pub(super) const fn journal(&self) -> u64 {
        match self {
            Self::Put(key, _) => key.journal,
            Self::DeleteRange(keys) => keys.start().journal,
        }
    }

    /// Returns the number of record bytes that this operation writes.
    pub(super) const fn size(&self) -> usize {
        match self {
            Self::Put(_, record) => record.len(),
            Self::DeleteRange(_) => 0,
        }
    }
}

/// An ordered, transactional key-value store that holds journals, such as a file or a database.
///
/// An implementation does not need to detect corruption: each record ends with a checksum, which
/// the journal verifies on every read. Test an implementation with `run_conformance_suite` (feature
/// `testkit`).
pub trait Storage: Send + 'static {
    /// Whether the methods block the calling thread. If so, they are called on a dedicated thread,
    /// within the context of a tokio runtime.
    const BLOCKING: bool;

    /// Applies `ops` atomically and in order. When this returns `Ok`, the changes must be durable,
    /// even across a power loss.
    ///
    /// # Errors
    ///
    /// After a [`StorageError`], it is unknown whether `ops` were applied. The storage receives no
    /// further writes until it is reopened.
    fn write(&mut self, ops: Vec<WriteOp>) -> Result<(), StorageError>;

    /// Returns the records in `keys`, in key order. It stops after the record that takes their
    /// total size above `max_bytes`, so it returns at least one record unless the range is empty.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError`] if the storage cannot be read.
    fn read(
        &mut self,
        keys: RangeInclusive<RecordKey>,
        max_bytes: usize,
    ) -> Result<Vec<(RecordKey, Vec<u8>)>, StorageError>;

    /// Returns the lowest cluster ID of all journals in the storage. Override it if the storage is
    /// restored by other means than a `Restore`, which records the ID in
    /// each journal. Default: 0.
    ///
    /// See `docs/cluster/backup.md#revisions-and-fencing-tokens`.
    fn cluster_id(&self) -> u8 {
        0
    }

    /// Returns a local directory that is as durable as the records, and that only this storage
    /// uses. Replicas create it, and keep large states there. Default: `None`, so that each
    /// snapshot is copied into the journal.
    ///
    /// See `docs/cluster/logs.md#states-on-disk`.
    fn directory(&self) -> Option<PathBuf> {
        None
    }

    /// Returns whether a [`write`](Self::write) without operations would take a step toward
    /// reclaiming space. An idle storage receives such writes until this is `false`, the default.
    fn has_garbage(&self) -> bool {
        false
    }

    /// Begins to remove the bytes of all records that have been deleted or replaced so far. Later
    /// writes continue that, and there is [garbage](Self::has_garbage) until it is complete.
    /// Default: does nothing.
    ///
    /// # Errors
    ///
    /// As for [`write`](Self::write).
    fn begin_purge(&mut self) -> Result<(), StorageError> {
        Ok(())
    }

    /// Returns whether a [purge](Self::begin_purge) is incomplete. Default: `false`.
    fn is_purging(&self) -> bool {
        false
    }

    /// Returns how long a write of a simulated storage takes on tokio's clock. The journal waits
    /// half of that time before it calls [`write`](Self::write), and the rest afterwards, so a
    /// crash can lose a write or only its acknowledgment. Default: zero.
    fn simulated_latency(&self) -> Duration {
        Duration::ZERO
    }
}

/// A failure of a [`Storage`]. Two errors are equal if their messages are equal.
#[derive(Debug, Clone)]
pub struct StorageError {
    message: String,
    source: Option<Arc<dyn Error + Send + Sync>>,
    pub(crate) is_data_loss: bool,
}

impl StorageError {
    /// Creates an error that has no source.
    pub fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            source: None,
            is_data_loss: false,
        }
    }

    /// Creates an error that [is a loss of data](Self::is_data_loss).
    #[doc(hidden)]
    #[must_use]
    pub fn data_loss(message: String) -> Self {
        Self {
            is_data_loss: true,
            ..Self::new(message)
        }
    }

    /// Creates an error with `error` as its source. The message joins the messages of `error` and
    /// all of its sources.
    pub fn from_error(error: impl Error + Send + Sync + 'static) -> Self {
        Self::new(format_chain(&error)).with_source(error)
    }

    /// Sets the source without changing the message.
    #[must_use]
    pub fn with_source(mut self, source: impl Error + Send + Sync + 'static) -> Self {
        self.source = Some(Arc::new(source));
        self
    }

    /// Returns whether the storage has lost writes that it had acknowledged. This is always a
    /// [fatal error](greenroom::System::fail).
    #[must_use]
    pub const fn is_data_loss(&self) -> bool {
        self.is_data_loss
    }
}

impl fmt::Display for StorageError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

// A derived implementation would return the `Arc`, which cannot be downcast to the original error.
impl Error for StorageError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(self.source.as_deref()?)
    }
}

impl PartialEq for StorageError {
    fn eq(&self, other: &Self) -> bool {
        self.message == other.message
    }
}

impl Eq for StorageError {}

impl fmt::Display for RecordKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            journal,
            keyspace,
            index,
        } = self;
        write!(
            f,
            "record {index} of keyspace {keyspace} in journal {journal:x}"
        )
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use greenroom::{AskError, SpawnError};

    use super::*;

    #[test]
    fn errors_expose_their_cause_as_source() {
        let cause = || io::Error::other("disk full");
        let errors: [&dyn Error; 3] = [
            &StorageError::from_error(cause()),
            &SpawnError::Failed(cause().into()),
            &AskError::Failed(cause().into()),
        ];

        for error in errors {
            assert!(error.source().unwrap().is::<io::Error>(), "{error}");
        }

        assert_eq!(errors[0].to_string(), "disk full");
    }
}
