//! [`LruMap`]: a hash map that tracks the least recently used key, for bounded per-key state.

use std::borrow::Borrow;
use std::hash::{BuildHasher, Hash, RandomState};

use hashbrown::HashTable;

/// The null slot index, which marks the end of the list.
const NIL: u32 = u32::MAX;

/// Maximum number of least recently used entries to scan for one that is free to evict. This bounds
/// the work per call.
const MAX_EVICTION_SCAN: usize = 8;

/// Maximum number of entries in use that one call skips while it looks for one to evict. This
/// bounds the work per call when the map is full of such entries.
const MAX_SKIPPED: usize = 64;

/// Maximum number of keys. Slot indices are `u32`, and one value is reserved for `NIL`.
pub(crate) const MAX_KEYS: usize = NIL as usize - 1;

#[derive(Debug, Clone)]
struct Slot<K, V> {
    key: K,
    value: V,
    newer: u32,
    older: u32,
}

/// A hash map whose entries form a doubly linked list, from most to least recently used.
///
/// Entries are stored in a dense vector, and the hash table and the list refer to them by index.
/// The hash table is never iterated, so the order depends only on use.
#[derive(Debug, Clone)]
pub(crate) struct LruMap<K, V> {
    slots: Vec<Slot<K, V>>,
    table: HashTable<u32>,
    newest: u32,
    oldest: u32,
    /// Keys may be chosen by an attacker, so this is std's randomly seeded, HashDoS-resistant
    /// hasher rather than a faster one.
    hasher: RandomState,
}

impl<K: Hash + Eq, V> LruMap<K, V> {
    pub(crate) fn new() -> Self {
        Self {
            slots: Vec::new(),
            table: HashTable::new(),
            newest: NIL,
            oldest: NIL,
            #[expect(
                clippy::disallowed_methods,
                reason = "the order of the table is never used"
            )]
            hasher: RandomState::new(),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    pub(crate) fn find<Q>(&self, key: &Q) -> Option<u32>
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        let hash = self.hasher.hash_one(key);
        let matches_key = |&slot: &u32| self.slots[slot as usize].key.borrow() == key;
        self.table.find(hash, matches_key).copied()
    }

    pub(crate) fn value(&self, slot: u32) -> &V {
        &self.slots[slot as usize].value
    }

    pub(crate) fn value_mut(&mut self, slot: u32) -> &mut V {
        &mut self.slots[slot as usize].value
    }

    /// Returns the best slot to evict and its `cost`, or `None` if the map is empty.
    ///
    /// Scans up to `MAX_EVICTION_SCAN` least recently used slots and picks the oldest one with the
    /// lowest cost. The scan stops early at a cost of zero (`L::default()`).
    pub(crate) fn eviction_candidate<L: Ord + Default>(
        &self,
        cost: impl Fn(&V) -> L,
    ) -> Option<(u32, L)> {
        let mut best = None;
        for slot in self.oldest_first().take(MAX_EVICTION_SCAN) {
            let cost = cost(self.value(slot));
            let is_zero_cost = cost == L::default();
            if best.as_ref().is_none_or(|(_, lowest)| cost < *lowest) {
                best = Some((slot, cost));
            }
            if is_zero_cost {
                break;
            }
        }

        best
    }

    /// Marks the least recently used entries as recently used until the oldest one is not in use,
    /// and returns its slot. Returns `None` if all entries, or `MAX_SKIPPED` in a row, are in use.
    /// The next call continues after them, so entries that stay in use do not hide the others.
    pub(crate) fn oldest_unused(&mut self, is_in_use: impl Fn(&V) -> bool) -> Option<u32> {
        for _ in 0..self.len().min(MAX_SKIPPED) {
            if !is_in_use(self.value(self.oldest)) {
                return Some(self.oldest);
            }
            self.touch(self.oldest);
        }
        None
    }

    /// Iterates over the slot indices, least recently used first. An index is valid until the next
    /// removal.
    fn oldest_first(&self) -> impl Iterator<Item = u32> {
        let next = |slot: u32| (slot != NIL).then_some(slot);
        std::iter::successors(next(self.oldest), move |&slot| {
            next(self.slots[slot as usize].newer)
        })
    }

    /// Marks `slot` as the most recently used.
    pub(crate) fn touch(&mut self, slot: u32) {
        if self.newest != slot {
            self.unlink(slot);
            self.link(slot);
        }
    }

    /// Inserts `key`, which must not be present, as the most recently used.
    pub(crate) fn insert(&mut self, key: K, value: V) {
        debug_assert!(self.find(&key).is_none(), "key must not be present");

        let slot = u32::try_from(self.slots.len()).expect("capacity is less than u32::MAX");
        let hash = self.hasher.hash_one(&key);
        self.slots.push(Slot {
            key,
            value,
            newer: NIL,
            older: NIL,
        });

        let slots = &self.slots;
        let hasher = &self.hasher;
        let rehash = |&slot: &u32| hasher.hash_one(&slots[slot as usize].key);
        self.table.insert_unique(hash, slot, rehash);
        self.link(slot);
    }

    /// Removes `slot` and returns its key and value. The last slot moves to its index.
    pub(crate) fn remove(&mut self, slot: u32) -> (K, V) {
        self.unlink(slot);
        self.table_entry(slot).remove();

        // `swap_remove` moves the last slot to this index, so redirect its table entry and the
        // links of its neighbors first.
        let last = u32::try_from(self.slots.len() - 1).expect("capacity is less than u32::MAX");
        if slot != last {
            *self.table_entry(last).get_mut() = slot;
            let Slot { newer, older, .. } = self.slots[last as usize];
            *self.older_link_mut(newer) = slot;
            *self.newer_link_mut(older) = slot;
        }

        let Slot { key, value, .. } = self.slots.swap_remove(slot as usize);
        (key, value)
    }

    fn table_entry(&mut self, slot: u32) -> hashbrown::hash_table::OccupiedEntry<'_, u32> {
        let hash = self.hasher.hash_one(&self.slots[slot as usize].key);
        self.table
            .find_entry(hash, |&other| other == slot)
            .expect("each slot is in the table")
    }

    /// Returns the link from `slot` to the next older slot, or the head of the list for `NIL`.
    fn older_link_mut(&mut self, slot: u32) -> &mut u32 {
        match slot {
            NIL => &mut self.newest,
            slot => &mut self.slots[slot as usize].older,
        }
    }

    /// Returns the link from `slot` to the next newer slot, or the tail of the list for `NIL`.
    fn newer_link_mut(&mut self, slot: u32) -> &mut u32 {
        match slot {
            NIL => &mut self.oldest,
            slot => &mut self.slots[slot as usize].newer,
        }
    }

    fn unlink(&mut self, slot: u32) {
        let Slot { newer, older, .. } = self.slots[slot as usize];
        *self.older_link_mut(newer) = older;
        *self.newer_link_mut(older) = newer;
    }

    fn link(&mut self, slot: u32) {
        let previous_newest = self.newest;
        let linked = &mut self.slots[slot as usize];
        linked.newer = NIL;
        linked.older = previous_newest;
        *self.newer_link_mut(previous_newest) = slot;
        self.newest = slot;
    }
}
