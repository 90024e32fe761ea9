//! [`EntityStore`]: the storage interface of durable entities.
//!
//! This folder owns what is stored: the stores, and the format of the records in them.
//!
//! # Design
//!
//! A store knows nothing about events, messages or timers. It keeps an ordered map of bytes for
//! each shard, and admits one writer per shard. Everything else is built on that once, in
//! `records`, so all stores behave alike. No write spans two shards, so shards can be in different
//! databases.

pub(crate) mod bulk;
#[cfg(feature = "testkit")]
mod conformance;
#[cfg(feature = "postgres")]
pub(crate) mod databases;
mod disk_map;
#[cfg(feature = "postgres")]
mod postgres;
pub(crate) mod provenance;
mod purger;
pub(crate) mod record_kind;
pub(crate) mod records;
mod replicated;
mod replicated_state;
#[cfg(feature = "postgres")]
pub(crate) mod shard_move;
mod space_alarm;
pub(crate) mod task_records;

#[cfg(test)]
mod golden_tests;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use thiserror::Error;

#[cfg(feature = "testkit")]
pub use conformance::run_conformance_suite;
pub(crate) use disk_map::encode;
#[cfg(feature = "postgres")]
pub use postgres::PostgresEntityStore;
#[cfg(feature = "postgres")]
pub(crate) use postgres::bulk::BulkDatabases;
#[doc(hidden)] // For `greenroom-cluster`.
pub use purger::Purger;
pub use replicated::ReplicatedEntityStore;
pub use replicated_state::{EntityStoreCommand, EntityStoreState};

use greenroom_protocols::journal::StorageError;

/// The future of a call to an [`EntityStore`]. It has one result per request, in the same order.
///
/// After an error, each request may or may not take effect, now or later.
pub type StoreFuture<'a, T> = BoxFuture<'a, Result<Vec<T>, StorageError>>;

/// Storage for durable entities: an ordered map of bytes for each shard of each entity type.
///
/// With each shard, a store keeps its [`Owner`] and its *sequence number*, which is the number of
/// writes that it has applied. A call names each shard at most once, except for `read`. It must
/// fail instead of waiting without limit. Test an implementation with `run_conformance_suite`
/// (feature `testkit`).
///
/// One call to `write` has the commits of many shards and entity types. Several calls can run at
/// once, by default each for other shards. An owner writes through the store with which it has
/// claimed.
pub trait EntityStore: fmt::Debug + Send + Sync + 'static {
    /// Returns the most bytes that one call to [`write`](Self::write) can take, counting each key
    /// and value and 16 bytes per change. This limits the size of a commit.
    fn max_write_size(&self) -> usize;

    /// Returns the most calls to [`write`](Self::write) that a node makes to one partition at once,
    /// besides one that repeats failed writes. Default: 16.
    fn max_concurrent_writes(&self) -> usize {
        16
    }

    /// Returns the most bytes that the store keeps in this process, in caches and buffers. They
    /// count toward the memory budget of the node. Default: 0.
    fn buffer_size(&self) -> usize {
        0
    }

    /// Returns whether concurrent calls to [`write`](Self::write) usually take effect in the order
    /// in which they began. A shard then sends its next write before the last one is answered, and
    /// sends it again after a [`Gap`](Rejection::Gap). Default: `false`.
    fn can_pipeline(&self) -> bool {
        false
    }

    /// Returns the *partition* of `shard`: a part of the store that can fail by itself, such as one
    /// of several databases. Partitions are numbered from 0 without gaps, and must not change while
    /// the store is open. Default: 0.
    ///
    /// Each call names shards of only one partition, and never waits for a call to another one.
    fn partition_of(&self, _shard: u32) -> usize {
        0
    }

    /// Returns why the store should not grow, if it is nearly full. Commands that add data and new
    /// sagas are then refused, while deletions and work in progress are still written. It is called
    /// for each commit, so it must not block. Default: `None`.
    fn space_alarm(&self) -> Option<String> {
        None
    }

    /// Records a new owner for each of the shards in `claims`, and returns their sequence numbers.
    /// The records are durable, and earlier owners can no longer write.
    ///
    /// A claim is rejected as [`Fenced`](Rejection::Fenced) if the stored epoch is higher. All are
    /// rejected if the type's first claim had another [`shard_count`](Rejection::ShardCount).
    fn claim<'a>(
        &'a self,
        entity_type: &'a str,
        shard_count: u32,
        claims: &'a [(u32, Owner)],
    ) -> StoreFuture<'a, Result<u64, Rejection>>;

    /// Applies each of `writes` atomically, and waits until they are durable.
    ///
    /// A write is rejected as [`Fenced`](Rejection::Fenced) unless its owner is the stored one.
    /// Otherwise, it is applied if its sequence number is the next one. If the number is lower, the
    /// write is a repeat, and succeeds without effect. A higher one is a [`Gap`](Rejection::Gap).
    fn write<'a>(&'a self, writes: &'a [Arc<ShardWrite>])
    -> StoreFuture<'a, Result<(), Rejection>>;

    /// Returns a page of records for each of `scans`.
    ///
    /// To bound the size of the response, a store may return fewer records than requested. Only
    /// the first page must make progress: it has a record, or it is complete.
    ///
    /// Several calls can run at once. One that takes unusually long is dropped and repeated, so
    /// dropping it should close its connection.
    fn read<'a>(&'a self, entity_type: &'a str, scans: &'a [Scan]) -> StoreFuture<'a, Page>;
}

/// The process that may write to a shard.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// The epoch of the shard's lease, which is the fencing token.
    pub epoch: u64,
    /// A random number that distinguishes two claims in the same epoch.
    pub token: u64,
}

/// An atomic change to one shard. Its parts apply in the order of the fields.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShardWrite {
    /// The name of the entity type.
    pub entity_type: Arc<str>,
    /// The number of the shard.
    pub shard: u32,
    /// The owner that has claimed the shard.
    pub owner: Owner,
    /// The sequence number that the shard has after this write.
    pub sequence: u64,
    /// The keys to delete before `changes` are applied.
    pub deleted_ranges: Vec<Range<Vec<u8>>>,
    /// The new value of each key, or `None` to delete it. A key has up to 2,400 bytes.
    pub changes: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// Records with new keys, which are not empty. A store need not look for earlier values.
    pub inserts: Vec<(Vec<u8>, Vec<u8>)>,
    /// Bytes to add to the shard's *tail*, which is the record with the empty key. If there are
    /// any, a missing tail is created.
    ///
    /// Nearly every write has some, and the tail is rarely read. So a store can keep the bytes of
    /// all writes of a call in one place. The owner deletes the tail once it has a few kilobytes.
    pub appended: Vec<u8>,
}

impl ShardWrite {
    /// Returns whether the bytes that earlier writes have appended are gone after this one.
    fn replaces_tail(&self) -> bool {
        self.changes.contains_key(TAIL) || self.deleted_ranges.iter().any(has_tail)
    }
}

/// The low bits of a message's ID that hold its shard, so that IDs stay distinct when an import
/// merges shards. They suffice for the most shards that a cluster can have.
pub(crate) const SHARD_BITS: u32 = 12;

/// The key of the tail of a shard.
pub(crate) const TAIL: &[u8] = &[];

const fn has_tail(keys: &Range<Vec<u8>>) -> bool {
    keys.start.is_empty() && !keys.end.is_empty()
}

/// A request for the first records of a shard in a range of keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scan {
    /// The number of the shard.
    pub shard: u32,
    /// The keys, which are compared byte by byte.
    pub keys: Range<Vec<u8>>,
    /// The most records to return. At least 1.
    pub limit: usize,
    /// A sequence number that is recent enough for the caller, so that a replica which has reached
    /// it can answer. Otherwise, the page must include all acknowledged writes.
    pub sequence: Option<u64>,
    /// The key of a record whose value is a greater key. After that record, the page may continue
    /// at the greater key. This saves a second read, but a store can ignore it.
    pub skip: Option<Vec<u8>>,
}

impl Scan {
    /// Creates a request for up to `limit` records, with all acknowledged writes.
    pub(crate) const fn new(shard: u32, keys: Range<Vec<u8>>, limit: usize) -> Self {
        Self {
            shard,
            keys,
            limit,
            sequence: None,
            skip: None,
        }
    }

    /// Creates such a request for the record `key`.
    pub(crate) fn of_key(shard: u32, key: Vec<u8>) -> Self {
        let end = records::successor(&key);
        Self::new(shard, key..end, 1)
    }
}

/// The result of a [`Scan`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Page {
    /// The sequence number of the shard when it was read, or 0 if it was never claimed. Unless the
    /// scan includes the [tail](ShardWrite::appended), it need only count the writes that this
    /// store had acknowledged before the call.
    pub sequence: u64,
    /// The keys and values, in the order of the keys.
    pub records: Vec<(Vec<u8>, Vec<u8>)>,
    /// Whether the range may have further records.
    pub has_more: bool,
}

impl Page {
    /// Adds the bytes that a store keeps apart from the tail, if `scan` includes it.
    fn extend_tail(&mut self, scan: &Scan, appended: &[u8]) {
        if appended.is_empty() || !has_tail(&scan.keys) {
            return;
        }

        match self.records.first_mut() {
            Some((key, value)) if key == TAIL => value.extend_from_slice(appended),
            // The page ends before its first record, which may be the tail.
            None if self.has_more => {}
            _ => {
                self.records.insert(0, (TAIL.to_vec(), appended.to_vec()));
                self.has_more |= self.records.len() > scan.limit;
                self.records.truncate(scan.limit);
            }
        }
    }
}

/// The error for the data of another release.
pub(crate) const UNKNOWN_FORMAT: &str = "the entities are stored in a format that this release \
    cannot read; use the release that wrote them, or if that is an earlier one, restart this node \
    to migrate them";

/// The reason why a claim or a write had no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Rejection {
    /// The shard has another owner, which has this epoch.
    #[error(
        "the store has another owner for the shard, with epoch {0}; check that this node reaches \
         the leader; if all nodes keep reporting this, the log of the shard coordinator was \
         reset, so restore it from a backup"
    )]
    Fenced(u64),
    /// The entity type is stored with this number of shards.
    #[error(
        "the entities are stored in {0} shards; set `sharding.shard_count` to that number, or \
         change it with `greenroom export` and `greenroom import`"
    )]
    ShardCount(u32),
    /// The shard has this sequence number, so earlier writes are missing.
    #[error("the store has lost acknowledged writes: the shard has only the first {0}")]
    Gap(u64),
    /// The shards of the partition from this one on are no longer in the store. A read of one of
    /// them fails with an error that has this rejection as its source.
    #[error(
        "shard {0} and the rest of its range have moved to another database; once the move is \
         complete, restart this node with the new `postgres.databases`"
    )]
    Moved(u32),
}
