//! [`SharedStore`]: the encoded values of one node, bounded in bytes.

use bytes::Bytes;
use greenroom_protocols_core::cache::{Entry, Store};
use moka::policy::EvictionPolicy;
use moka::sync::Cache;

/// The estimated memory that an entry needs besides its key and value, so that the byte limit also
/// bounds the number of small entries.
const ENTRY_OVERHEAD: usize = 256;

/// A store that the state machine writes and the handles read. Cheap to clone.
#[derive(Clone)]
pub(super) struct SharedStore(Cache<String, Entry<Bytes>>);

impl SharedStore {
    pub(super) fn new(max_bytes: u64) -> Self {
        let weigh = |key: &String, entry: &Entry<Bytes>| {
            u32::try_from(ENTRY_OVERHEAD + key.len() + entry.value.len()).unwrap_or(u32::MAX)
        };

        // Expiry follows tokio's clock, so moka does not know of it. Its default policy, TinyLFU,
        // would reject new values in favor of expired ones that used to be popular.
        let cache = Cache::builder()
            .eviction_policy(EvictionPolicy::lru())
            .max_capacity(max_bytes)
            .weigher(weigh)
            .build();
        Self(cache)
    }

    /// Completes the pending evictions, and returns the number of entries and their size in bytes.
    pub(super) fn usage(&self) -> (u64, u64) {
        self.0.run_pending_tasks();
        (self.0.entry_count(), self.0.weighted_size())
    }
}

impl Store for SharedStore {
    type Value = Bytes;

    fn entry(&self, key: &str) -> Option<Entry<Bytes>> {
        self.0.get(key)
    }

    fn insert(&mut self, key: String, entry: Entry<Bytes>) {
        self.0.insert(key, entry);
        // moka evicts in batches of entries, which for large values would far exceed the limit.
        self.0.run_pending_tasks();
    }

    fn remove(&mut self, key: &str) {
        self.0.invalidate(key);
    }

    fn clear(&mut self) {
        self.0.invalidate_all();
    }
}
