//! [`Causal`]: a dot store with a causal context, the basis of the observed-remove types.
//!
//! # Design
//!
//! Every type is a flat map from dots to entries, where an entry of a map is its key paired with an
//! entry of its value. There is thus one merge for all types and all levels of nesting, and a
//! [`DotStore`] is only an index for reads. Looking entries up by dot makes the cost of a merge
//! depend on the size of the delta instead of the state.

use std::collections::BTreeMap;
use std::ops::Deref;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::dot_ranges::DotRanges;
use super::pruned::Pruned;
use super::replicated::{CounterOverflow, Crdt, CrdtReplicaId, Data, Writer};

/// The unique identifier of an entry: its writer and a sequence number.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Dot(CrdtReplicaId, u64);

/// An index of the entries of a [`Causal`] type, which defines its operations and reads.
///
/// Only the stores of this module implement it.
pub trait DotStore: Default + Clone + Send + Sync + 'static {
    /// The data that one dot identifies.
    type Entry: Data;

    /// The description of an update.
    type Op: Send + 'static;

    /// Returns the value of [`Crdt::kind`].
    #[doc(hidden)]
    fn kind() -> String;

    /// Returns the entries that `op` adds, and appends the dots that it removes to `removed`.
    #[doc(hidden)]
    fn plan(&self, op: Self::Op, removed: &mut Vec<Dot>) -> Vec<Self::Entry>;

    /// Adds an entry to the index.
    #[doc(hidden)]
    fn index(&mut self, dot: Dot, entry: &Self::Entry);

    /// Removes an entry from the index, and returns whether the index is now empty.
    #[doc(hidden)]
    fn unindex(&mut self, dot: &Dot, entry: &Self::Entry) -> bool;

    /// Appends the dots of all entries to `dots`.
    #[doc(hidden)]
    fn collect_dots(&self, dots: &mut Vec<Dot>);
}

/// A type that can be the value of an [`OrMap`](super::OrMap): an [`OrSet`](super::OrSet), an
/// [`MvRegister`](super::MvRegister) or another map.
pub trait MapValue {
    /// The store of the type. It shares the causal context of the outermost map.
    type Store: DotStore;
}

impl<S: DotStore> MapValue for Causal<S> {
    type Store = S;
}

/// A store and its causal context, which is the set of all dots that it has observed. A dot that is
/// in the context but not in the store was removed, so no tombstones are needed.
///
/// It dereferences to the store, which has the methods for reading.
#[derive(Debug, Clone)]
pub struct Causal<S: DotStore> {
    store: S,
    writers: BTreeMap<CrdtReplicaId, Writes<S::Entry>>,
}

/// The dots of one replica.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Writes<E> {
    seen: DotRanges,
    live: BTreeMap<u64, E>,
}

impl<E> Default for Writes<E> {
    fn default() -> Self {
        Self {
            seen: DotRanges::default(),
            live: BTreeMap::new(),
        }
    }
}

impl<S: DotStore> Default for Causal<S> {
    fn default() -> Self {
        Self {
            store: S::default(),
            writers: BTreeMap::new(),
        }
    }
}

impl<S: DotStore> Deref for Causal<S> {
    type Target = S;

    fn deref(&self) -> &S {
        &self.store
    }
}

impl<S: DotStore<Entry: PartialEq>> PartialEq for Causal<S> {
    fn eq(&self, other: &Self) -> bool {
        self.writers == other.writers
    }
}

impl<S: DotStore> Crdt for Causal<S> {
    type Op = S::Op;

    fn kind() -> String {
        S::kind()
    }

    fn delta(&self, op: S::Op, writer: &Writer) -> Result<Self, CounterOverflow> {
        let mut delta = Self::default();
        let mut removed = Vec::new();
        let mut number = self
            .writers
            .get(&writer.replica)
            .map_or(0, |writes| writes.seen.highest());

        for entry in self.store.plan(op, &mut removed) {
            number = number.checked_add(1).ok_or(CounterOverflow)?;
            let dot = Dot(writer.replica.clone(), number);
            delta.store.index(dot, &entry);

            let writes = delta.writers.entry(writer.replica.clone()).or_default();
            writes.seen.insert(number, number);
            writes.live.insert(number, entry);
        }

        for Dot(replica, number) in removed {
            let writes = delta.writers.entry(replica).or_default();
            writes.seen.insert(number, number);
        }

        Ok(delta)
    }

    fn merge(&mut self, other: &Self) -> bool {
        let mut is_changed = false;
        for (replica, theirs) in &other.writers {
            let ours = self.writers.entry(replica.clone()).or_default();
            for (&number, entry) in &theirs.live {
                if !ours.seen.contains(number) {
                    self.store.index(Dot(replica.clone(), number), entry);
                    ours.live.insert(number, entry.clone());
                }
            }

            for (first, last) in theirs.seen.iter() {
                let is_removed = |number: &u64, _: &mut _| !theirs.live.contains_key(number);
                for (number, entry) in ours.live.extract_if(first..=last, is_removed) {
                    self.store.unindex(&Dot(replica.clone(), number), &entry);
                    is_changed = true;
                }

                is_changed |= ours.seen.insert(first, last);
            }
        }

        is_changed
    }

    fn replicas(&self) -> Vec<(CrdtReplicaId, bool)> {
        // A replica with live entries cannot be pruned: giving them new dots would undo a
        // concurrent remove.
        self.writers
            .iter()
            .map(|(id, writes)| (id.clone(), writes.live.is_empty()))
            .collect()
    }

    fn prune(&mut self, pruned: &Pruned) {
        for (replica, writes) in self.writers.extract_if(.., |id, _| pruned.contains(id)) {
            // A replica is pruned only after all its entries were removed, so these are stale.
            for (number, entry) in writes.live {
                self.store.unindex(&Dot(replica.clone(), number), &entry);
            }
        }
    }
}

/// For each replica, its observed ranges and its live entries. There are no maps, because JSON
/// allows only strings as their keys.
type Encoded<R, E> = Vec<(R, Vec<(u64, u64)>, Vec<(u64, E)>)>;

impl<S: DotStore> Serialize for Causal<S> {
    fn serialize<Z: Serializer>(&self, serializer: Z) -> Result<Z::Ok, Z::Error> {
        let encoded: Encoded<_, _> = self
            .writers
            .iter()
            .map(|(replica, writes)| {
                let live = writes.live.iter().map(|(number, entry)| (*number, entry));
                (replica, writes.seen.iter().collect(), live.collect())
            })
            .collect();

        encoded.serialize(serializer)
    }
}

impl<'de, S: DotStore> Deserialize<'de> for Causal<S> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let encoded = Encoded::<CrdtReplicaId, S::Entry>::deserialize(deserializer)?;

        let mut causal = Self::default();
        for (replica, seen, live) in encoded {
            let writes = causal.writers.entry(replica.clone()).or_default();
            if seen.is_empty() || seen.iter().any(|(first, last)| first > last) {
                return Err(D::Error::custom("a causal context has an empty range"));
            }

            for (first, last) in seen {
                writes.seen.insert(first, last);
            }

            for (number, entry) in live {
                causal.store.index(Dot(replica.clone(), number), &entry);
                let is_repeated = writes.live.insert(number, entry).is_some();
                if is_repeated || !writes.seen.contains(number) {
                    let reason = "a dot is repeated or is missing from the causal context";
                    return Err(D::Error::custom(reason));
                }
            }
        }

        Ok(causal)
    }
}
