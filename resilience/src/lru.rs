//! [`LruMap`]: a table of bounded size that knows which of its keys was used least recently.

use std::borrow::Borrow;
use std::hash::{BuildHasher, Hash, RandomState};

use hashbrown::HashTable;

/// No slot: the end of the list.
const NIL: u32 = u32::MAX;

/// How many of the least recently used keys are looked at for one that need not be remembered,
/// before one that should be is evicted. A bound on the work of one call.
const MAX_EVICTION_SCAN: usize = 8;

/// The most keys there can be: slots are numbers, and one number says that there is none.
pub(crate) const MAX_KEYS: usize = NIL as usize - 1;

#[derive(Debug, Clone)]
struct Slot<K, V> {
    key: K,
    value: V,
    newer: u32,
    older: u32,
}

/// Values by key, in a list from the most recently used to the least.
///
/// Slots lie in one vector without holes; table and list name them by index. The order is that of
/// uses alone: nothing iterates over the table.
#[derive(Debug, Clone)]
pub(crate) struct LruMap<K, V> {
    slots: Vec<Slot<K, V>>,
    table: HashTable<u32>,
    newest: u32,
    oldest: u32,
    /// Keys come from outside, so an adversary may choose them: std's hasher, seeded for each
    /// process, and not a quicker one.
    hasher: RandomState,
}

impl<K: Hash + Eq, V> LruMap<K, V> {
    pub(crate) fn new() -> Self {
        Self {
            slots: Vec::new(),
            table: HashTable::new(),
            newest: NIL,
            oldest: NIL,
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

    /// The slot to give up for another key, and the loss. Of the least recently used ones it is the
    /// first whose loss is the lowest; the first with the default loss, which is none, ends the
    /// search. `None` where there are no keys.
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

    /// The slots from the least recently used on. An index holds until the next removal.
    fn oldest_first(&self) -> impl Iterator<Item = u32> {
        let next = |slot: u32| (slot != NIL).then_some(slot);
        std::iter::successors(next(self.oldest), move |&slot| {
            next(self.slots[slot as usize].newer)
        })
    }

    /// Makes a slot the most recently used.
    pub(crate) fn touch(&mut self, slot: u32) {
        if self.newest != slot {
            self.unlink(slot);
            self.link(slot);
        }
    }

    /// Adds a key that is not there, as the most recently used.
    pub(crate) fn insert(&mut self, key: K, value: V) {
        debug_assert!(self.find(&key).is_none(), "two slots for one key");
        let slot = u32::try_from(self.slots.len()).expect("capacity is less than u32::MAX");
        let hash = self.hasher.hash_one(&key);
        self.slots.push(Slot {
            key,
            value,
            newer: NIL,
            older: NIL,
        });
        let (slots, hasher) = (&self.slots, &self.hasher);
        let rehash = |&slot: &u32| hasher.hash_one(&slots[slot as usize].key);
        self.table.insert_unique(hash, slot, rehash);
        self.link(slot);
    }

    /// Removes a slot, and returns what was there. The last slot takes its index.
    pub(crate) fn remove(&mut self, slot: u32) -> (K, V) {
        self.unlink(slot);
        self.table_entry(slot).remove();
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
        let entry = self.table.find_entry(hash, |&other| other == slot);
        entry.expect("each slot is in the table")
    }

    /// Where the slot before the given one is named.
    fn older_link_mut(&mut self, slot: u32) -> &mut u32 {
        match slot {
            NIL => &mut self.newest,
            slot => &mut self.slots[slot as usize].older,
        }
    }

    /// Where the slot after the given one is named.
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
        (linked.newer, linked.older) = (NIL, previous_newest);
        *self.newer_link_mut(previous_newest) = slot;
        self.newest = slot;
    }
}
