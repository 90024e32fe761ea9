//! [`LogStore`]: the interface to the database that holds the entries of a log.

use std::fmt::Debug;

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Linearizable, durable storage for the entries and the snapshot of one log. Entries have
/// consecutive indexes from 1. Every method must time out instead of waiting indefinitely.
pub trait LogStore: Debug + Send + Sync + 'static {
    /// Appends `entry`, if there is one, and then reads the page that starts at `from`. An entry is
    /// at most a few bytes larger than 1 MiB.
    ///
    /// The store may decline to append if `from` is far behind the end of the log. The replica then
    /// catches up and tries again.
    fn sync(&self, from: Position, entry: Option<Bytes>)
    -> BoxFuture<'_, Result<Page, StoreError>>;

    /// Returns the latest snapshot.
    fn read_snapshot(&self) -> BoxFuture<'_, Result<Bytes, StoreError>>;

    /// Atomically replaces the snapshot with one that covers the entries up to `index`, and deletes
    /// the entries that the replaced one covered. Does nothing if the stored one is as recent.
    fn write_snapshot(&self, index: u64, snapshot: Bytes) -> BoxFuture<'_, Result<(), StoreError>>;
}

impl LogStore for Box<dyn LogStore> {
    fn sync(
        &self,
        from: Position,
        entry: Option<Bytes>,
    ) -> BoxFuture<'_, Result<Page, StoreError>> {
        (**self).sync(from, entry)
    }

    fn read_snapshot(&self) -> BoxFuture<'_, Result<Bytes, StoreError>> {
        (**self).read_snapshot()
    }

    fn write_snapshot(&self, index: u64, snapshot: Bytes) -> BoxFuture<'_, Result<(), StoreError>> {
        (**self).write_snapshot(index, snapshot)
    }
}

/// The position of an entry. The default is the position before the first entry.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The index of the entry.
    pub index: u64,
    /// The revision that the store returned with the entry.
    pub revision: u64,
}

/// A consistent view of part of a log, returned by [`LogStore::sync`].
#[derive(Debug, Default)]
pub struct Page {
    /// The index at which the request's entry was appended, if it was.
    pub appended_index: Option<u64>,
    /// The index of the last entry of the log, or 0 if it has never had one.
    pub last_index: u64,
    /// The index of the last entry that the snapshot covers, or 0 if there is no snapshot.
    pub snapshot_index: u64,
    /// The highest index whose entry may have been deleted, or 0.
    pub trimmed_index: u64,
    /// The next [`LEN`](Self::LEN) entries, or all that remain, including the one at the requested
    /// position. Each has a revision, which only the store interprets. They are ignored if the
    /// first one may have been deleted.
    pub entries: Vec<(u64, Bytes)>,
}

impl Page {
    /// The number of entries in a full page, which bounds the size of a response.
    pub const LEN: u64 = 128;
}

/// An error from a [`LogStore`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum StoreError {
    /// The request failed and had no effect. It can be retried.
    #[error("{0}")]
    Unavailable(String),
    /// The request failed, and may or may not take effect.
    #[error("{0}")]
    Unknown(String),
    /// Acknowledged writes are missing. This is a [fatal error](greenroom::System::fail).
    #[error(
        "{0}; the data was deleted or restored to an older state, so fencing tokens could be \
         issued twice: stop all nodes and start them with a higher cluster ID, which on \
         PostgreSQL alone is set by `greenroom raise-cluster-id`"
    )]
    DataLost(String),
}
