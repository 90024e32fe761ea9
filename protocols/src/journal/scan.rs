//! [`Scan`]: a point-in-time copy of a storage that is being written.
//!
//! # Design
//!
//! A [`Storage`](super::Storage) has no snapshots, and holding up writes would stall the node. The
//! writer therefore reads one page at a time between commits, and also passes on each later change
//! to the keys that it has already read, as PostgreSQL does in a base backup. Applying the pages in
//! order yields the content of the storage at the moment of the last page.

use std::mem::take;
use std::ops::RangeInclusive;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::record_format::{CorruptRecord, verify_and_strip_trailer};
use super::storage::{RecordKey, StorageError, WriteOp};

/// The bytes that may be written between two pages. It bounds the memory of a scan whose reader is
/// slow, and leaves room for 16 group commits of the maximum size.
#[doc(hidden)]
pub const MAX_SCAN_BACKLOG: usize = 128 << 20;

/// The minimum size of a page. Writes wait while a page is read, so it is small.
const PAGE_BYTES: usize = 256 << 10;

/// The position of a scan. The writer stops collecting changes for it once it is dropped.
#[derive(Debug, Clone, Default)]
#[doc(hidden)]
pub struct Scan(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// The first key that has not been read, or `None` before the first page.
    next: Option<RecordKey>,
    /// The changes to keys before `next` since the last page.
    changes: Vec<WriteOp>,
    /// The size of all writes since the last page.
    written: usize,
}

/// A part of a [`Scan`].
#[derive(Debug)]
#[doc(hidden)]
pub enum Page {
    /// Changes to apply in order. More pages follow.
    More(Vec<WriteOp>),
    /// The changes that complete the copy.
    Last(Vec<WriteOp>),
    /// More than [`MAX_SCAN_BACKLOG`] was written since the last page, so the scan has failed.
    Overrun,
}

/// The scans for which a writer collects changes.
#[derive(Debug)]
pub(super) struct Scans(Vec<Weak<Mutex<State>>>);

impl Scans {
    pub(super) const fn new() -> Self {
        Self(Vec::new())
    }

    /// Starts to collect changes for `scan`, unless that has already begun.
    pub(super) fn register(&mut self, scan: &Scan) {
        self.0.retain(|state| state.strong_count() > 0);
        if scan.0.lock().next.is_none() {
            self.0.push(Arc::downgrade(&scan.0));
        }
    }

    /// Passes `ops`, which are about to be written, to each scan.
    pub(super) fn observe(&self, ops: &[WriteOp]) {
        for state in self.0.iter().filter_map(Weak::upgrade) {
            let mut state = state.lock();
            for op in ops {
                let size = op.size() + size_of::<WriteOp>();
                state.written = state.written.saturating_add(size);
                let first = match op {
                    WriteOp::Put(key, _) => *key,
                    WriteOp::DeleteRange(keys) => *keys.start(),
                };

                if state.written > MAX_SCAN_BACKLOG {
                    state.changes = Vec::new();
                } else if state.next.is_some_and(|next| first < next) {
                    state.changes.push(op.clone());
                }
            }
        }
    }
}

impl Scan {
    /// Returns the collected changes, followed by the next records that `read` returns.
    pub(super) fn next_page(
        &self,
        mut read: impl FnMut(
            RangeInclusive<RecordKey>,
            usize,
        ) -> Result<Vec<(RecordKey, Vec<u8>)>, StorageError>,
    ) -> Result<Page, StorageError> {
        let State {
            next,
            mut changes,
            written,
        } = take(&mut *self.0.lock());

        if written > MAX_SCAN_BACKLOG {
            return Ok(Page::Overrun);
        }

        let (first, last) = RecordKey::ALL.into_inner();
        // Reading more than was written keeps appends from outrunning the scan.
        let records = read(next.unwrap_or(first)..=last, PAGE_BYTES + written)?;
        let next = records.last().and_then(|(key, _)| key.next());
        changes.extend(
            records
                .into_iter()
                .map(|(key, record)| WriteOp::Put(key, record)),
        );

        match next {
            Some(next) if !read(next..=last, 0)?.is_empty() => {
                self.0.lock().next = Some(next);
                Ok(Page::More(changes))
            }
            _ => Ok(Page::Last(changes)),
        }
    }
}

impl Page {
    /// Verifies the checksum of each record, and removes its trailer.
    pub(super) fn verify(mut self) -> Result<Self, CorruptRecord> {
        if let Self::More(ops) | Self::Last(ops) = &mut self {
            for op in ops {
                if let WriteOp::Put(key, record) = op {
                    *record = verify_unnamed(*key, take(record))?;
                }
            }
        }
        Ok(self)
    }
}

/// Verifies a record of a journal whose name is not known. An error names the journal by its ID.
pub(super) fn verify_unnamed(key: RecordKey, record: Vec<u8>) -> Result<Vec<u8>, CorruptRecord> {
    verify_and_strip_trailer("", key, record).map_err(|error| CorruptRecord {
        journal: format!("{:x}", key.journal),
        ..error
    })
}
