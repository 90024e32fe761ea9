//! [`Remembered`]: what a node knows about terminated actors while references to them exist.

use std::collections::BTreeMap;
use std::ops::RangeBounds;
use std::sync::Weak;

/// The number of entries below which a table is not swept.
const MIN_SWEPT_LEN: usize = 16;

/// Values that each count for as long as their `T` is alive.
pub(super) struct Remembered<K, V, T: ?Sized> {
    entries: BTreeMap<K, (V, Weak<T>)>,
    /// The length at which the entries that no longer count are next removed.
    sweep_at: usize,
}

impl<K: Ord, V: Copy, T: ?Sized> Remembered<K, V, T> {
    pub(super) fn insert(&mut self, key: K, value: V, subject: Weak<T>) {
        if self.entries.len() >= self.sweep_at {
            self.entries
                .retain(|_, (_, subject)| subject.strong_count() > 0);
            self.sweep_at = MIN_SWEPT_LEN.max(2 * self.entries.len());
        }

        self.entries.insert(key, (value, subject));
    }

    /// Returns the first entry among `keys` that still counts.
    pub(super) fn find(&self, keys: impl RangeBounds<K>) -> Option<(V, Weak<T>)> {
        let mut entries = self.entries.range(keys).map(|(_, entry)| entry);
        entries
            .find(|(_, subject)| subject.strong_count() > 0)
            .cloned()
    }
}

impl<K, V, T: ?Sized> Default for Remembered<K, V, T> {
    fn default() -> Self {
        Self {
            entries: BTreeMap::new(),
            sweep_at: MIN_SWEPT_LEN,
        }
    }
}
