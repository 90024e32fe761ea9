//! [`Storage`]: what journals are kept in.

use std::fmt;
use std::ops::RangeInclusive;

use greenroom_protocols_core::sharding::stable_hash;
use thiserror::Error;

/// Where a record is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RecordKey {
    /// The hash of its journal's name.
    pub journal: u64,
    /// What kind of record it is, by a number that the owner of the journal has given to it.
    pub keyspace: u8,
    /// Its number among its kind.
    pub index: u64,
}

impl RecordKey {
    /// Every place of a storage.
    pub(super) const ALL: RangeInclusive<Self> = Self {
        journal: 0,
        keyspace: 0,
        index: 0,
    }..=Self {
        journal: u64::MAX,
        keyspace: u8::MAX,
        index: u64::MAX,
    };

    /// Returns the place of a record in the journal named `journal`.
    #[must_use]
    pub fn new(journal: &str, keyspace: u8, index: u64) -> Self {
        Self {
            journal: stable_hash(journal),
            keyspace,
            index,
        }
    }
}

/// A change of what is kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteOp {
    /// These bytes are at this place from now on, whatever was there.
    Put(RecordKey, Vec<u8>),
    /// Nothing is from the first of these places to the last.
    DeleteRange(RangeInclusive<RecordKey>),
}

impl WriteOp {
    /// The journal that it is in.
    pub(super) const fn journal(&self) -> u64 {
        match self {
            Self::Put(key, _) => key.journal,
            Self::DeleteRange(keys) => keys.start().journal,
        }
    }

    /// How many bytes it writes.
    pub(super) const fn size(&self) -> usize {
        match self {
            Self::Put(_, record) => record.len(),
            Self::DeleteRange(_) => 0,
        }
    }
}

/// Keeps records by their places: a file, a database, memory.
///
/// It need not look for damage: what it is given ends with a checksum, which is looked at when it
/// is read. [`conforms`](super::conforms) tests one.
pub trait Storage: Send + 'static {
    /// Whether its calls keep their thread waiting. Then they are made on one of their own, within
    /// a tokio runtime.
    const BLOCKING: bool;

    /// Carries out all of these changes, in their order, or none of them. When it returns they are
    /// durable: they survive a loss of power.
    ///
    /// # Errors
    ///
    /// [`StorageError`]: whether they were carried out is not known. Nothing more is asked of this
    /// storage before it was opened again.
    fn write(&mut self, ops: Vec<WriteOp>) -> Result<(), StorageError>;

    /// What is from the first of these places to the last, in their order. It may end as soon as it
    /// has more than so many bytes, but has one record at least, if there is one.
    ///
    /// # Errors
    ///
    /// [`StorageError`], if it can't be read.
    fn read(
        &mut self,
        keys: RangeInclusive<RecordKey>,
        max_bytes: usize,
    ) -> Result<Vec<(RecordKey, Vec<u8>)>, StorageError>;
}

/// What a storage says of why it does not work any more.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct StorageError(pub String);

impl StorageError {
    /// An error that says what this one says, with all that it comes from.
    pub fn from_error(error: &(dyn std::error::Error + 'static)) -> Self {
        let mut text = error.to_string();
        let mut cause = error.source();
        while let Some(error) = cause {
            text = format!("{text}: {error}");
            cause = error.source();
        }
        Self(text)
    }
}

impl fmt::Display for RecordKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            journal,
            keyspace: shelf,
            index,
        } = self;
        write!(f, "record {index} of shelf {shelf} in journal {journal:x}")
    }
}
