//! [`RequestFilter`]: tells an active entity that a request ID is new, without a read.
//!
//! # Design
//!
//! The filter has a hash of each stored ID, so it can be wrong only by causing a needless lookup.
//! An entity can have too many IDs to read when it is loaded. So each lookup also reads the next
//! page of them, in the same round trip, until the filter is complete.
//!
//! The [traces](super::request_use) follow the IDs in the store. There can be a year of them, so an
//! ID is known to be new without them, and they are read only in short pages.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use tokio::time::Instant;

use crate::store::Page;
use crate::store::records::{EntityKeys, TraceKeys, digest, successor};

/// The fewest records in a page, unless they exceed [`PAGE_SIZE`].
const MIN_PAGE_LEN: usize = 32;

/// The most records in a page.
const MAX_PAGE_LEN: usize = 512;

/// The bytes that a page should have. The records come with their commands and replies.
const PAGE_SIZE: usize = 64 << 10;

/// The shortest time after which a filter is built again.
const MIN_LIFETIME: Duration = Duration::from_secs(60);

/// What the filters of one entity type share.
#[derive(Default)]
pub(crate) struct FilterUsage {
    /// Whether any entity has had a filter, so that the others read theirs when they are loaded.
    is_used: AtomicBool,
    /// Whether any entity has had to look up a trace, so that the others read theirs early.
    has_trace_lookups: AtomicBool,
    hashes: AtomicUsize,
    /// The size of a record in the recent pages, or 0 before the first.
    record_size: AtomicUsize,
}

impl FilterUsage {
    /// Returns whether a load should read a page, although its command may not need it.
    pub(crate) fn is_worth_loading(&self) -> bool {
        self.is_used.load(Relaxed) && self.record_size.load(Relaxed) <= PAGE_SIZE / MIN_PAGE_LEN
    }

    pub(crate) fn has_trace_lookups(&self) -> bool {
        self.has_trace_lookups.load(Relaxed)
    }

    pub(crate) fn note_trace_lookup(&self) {
        self.has_trace_lookups.store(true, Relaxed);
    }
}

pub(crate) struct RequestFilter {
    hashes: BTreeSet<u32>,
    coverage: Coverage,
    /// Whether it has found no room for a trace, so that `coverage` holds only for the IDs.
    lacks_traces: bool,
    /// When it was created, or has overflowed.
    since: Instant,
    usage: Arc<FilterUsage>,
    /// The most hashes of all filters of the type.
    limit: usize,
}

enum Coverage {
    /// It lacks the records with these keys.
    Partial(Range<Vec<u8>>),
    Complete,
    /// It has found no room for a hash, and given up.
    Overflowed,
}

fn hash(key: &[u8]) -> u32 {
    digest(key)[0] as u32
}

impl RequestFilter {
    /// Creates an empty filter. The earlier commits of `entity` must be acknowledged.
    pub(crate) fn new(entity: &str, usage: &Arc<FilterUsage>, limit: usize) -> Self {
        usage.is_used.store(true, Relaxed);

        Self {
            hashes: BTreeSet::new(),
            coverage: Coverage::Partial(EntityKeys(entity).requests()),
            lacks_traces: false,
            since: Instant::now(),
            usage: Arc::clone(usage),
            limit,
        }
    }

    /// Returns about the bytes that it takes.
    pub(crate) fn size(&self) -> usize {
        2 * size_of::<Self>() + 8 * self.hashes.len()
    }

    /// Returns whether the entity certainly has no record `key`.
    pub(crate) fn excludes(&self, key: &[u8]) -> bool {
        let is_covered = match &self.coverage {
            Coverage::Partial(unread) => *key < *unread.start,
            Coverage::Complete => true,
            Coverage::Overflowed => false,
        };
        is_covered && !self.hashes.contains(&hash(key))
    }

    /// Returns whether the entity certainly has no trace with the [`prefix`](TraceKeys::prefix).
    pub(crate) fn excludes_trace(&self, prefix: &[u8]) -> bool {
        !self.lacks_traces && self.excludes(prefix)
    }

    /// Returns whether to build it again, without the IDs that have outlasted their `retention`.
    pub(crate) fn is_stale(&self, retention: Duration) -> bool {
        let age = self.since.elapsed();
        let has_overflowed = matches!(self.coverage, Coverage::Overflowed);
        age >= MIN_LIFETIME && (age >= retention || has_overflowed)
    }

    /// Returns the keys and the length of the page to read next.
    pub(crate) fn next_page(&self) -> Option<(Range<Vec<u8>>, usize)> {
        let Coverage::Partial(keys) = &self.coverage else {
            return None;
        };

        if TraceKeys::prefix_of(&keys.start).is_some() {
            return Some((keys.clone(), MIN_PAGE_LEN));
        }

        let len = (4 * self.hashes.len()).clamp(MIN_PAGE_LEN, MAX_PAGE_LEN);
        let fitting = PAGE_SIZE.checked_div(self.usage.record_size.load(Relaxed));
        Some((keys.clone(), fitting.unwrap_or(0).clamp(1, len)))
    }

    pub(crate) fn add_page(&mut self, page: &Page) {
        let mut count = 0;
        let mut size = 0;
        for (key, value) in &page.records {
            if let Some(prefix) = TraceKeys::prefix_of(key) {
                self.insert_trace(prefix);
            } else {
                self.insert(key);
                count += 1;
                size += value.len();
            }
        }

        if let Some(mean) = usize::checked_div(size, count) {
            let estimate = &self.usage.record_size;
            estimate.store(mean.max(estimate.load(Relaxed) / 2), Relaxed);
        }

        match (&mut self.coverage, page.records.last()) {
            (Coverage::Partial(_), _) if !page.has_more => self.coverage = Coverage::Complete,
            (Coverage::Partial(keys), Some((last, _))) => keys.start = successor(last),
            _ => {}
        }
    }

    /// Adds the key of a record. It must precede each commit of one.
    pub(crate) fn insert(&mut self, key: &[u8]) {
        if matches!(self.coverage, Coverage::Overflowed) {
            return;
        }

        let is_new = self.hashes.insert(hash(key));
        if !is_new {
            return;
        }

        let used_before = self.usage.hashes.fetch_add(1, Relaxed);
        if used_before >= self.limit {
            self.clear();
            self.coverage = Coverage::Overflowed;
            self.since = Instant::now();
        }
    }

    /// Like [`insert`](Self::insert), for the `prefix` of a trace. Half of the room is left to the
    /// IDs, because each request needs those.
    pub(crate) fn insert_trace(&mut self, prefix: &[u8]) {
        self.lacks_traces |= self.usage.hashes.load(Relaxed) >= self.limit / 2;
        if !self.lacks_traces {
            self.insert(prefix);
        }
    }

    fn clear(&mut self) {
        self.usage.hashes.fetch_sub(self.hashes.len(), Relaxed);
        self.hashes.clear();
    }
}

impl Drop for RequestFilter {
    fn drop(&mut self) {
        self.clear();
    }
}
