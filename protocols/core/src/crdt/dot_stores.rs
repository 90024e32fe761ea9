//! The observed-remove set, the multi-value register and the observed-remove map.

use std::borrow::Borrow;
use std::collections::BTreeMap;

use super::causal::{Causal, Dot, DotStore, MapValue};
use super::replicated::Data;

/// An observed-remove set (OR-Set), in which an add wins over a concurrent remove. Update it with
/// [`SetOp`], and read it with the methods of [`SetStore`].
#[doc(alias = "ORSWOT", alias = "AWSet")]
pub type OrSet<E> = Causal<SetStore<E>>;

/// A multi-value register (MV-Register), which keeps all concurrent writes. Its operation is the
/// new value, which replaces all observed ones. Read it with [`RegisterStore::values`].
pub type MvRegister<V> = Causal<RegisterStore<V>>;

/// An observed-remove map (OR-Map) whose values are [CRDTs](MapValue). Update it with [`MapOp`],
/// and read it with the methods of [`MapStore`].
///
/// Removing a key cancels the updates of its value that were observed. After a concurrent update,
/// the value holds the effect of that update alone. A key whose value is empty is absent.
pub type OrMap<K, V> = Causal<MapStore<K, <V as MapValue>::Store>>;

/// An update of an [`OrSet`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum SetOp<E> {
    /// Adds an element.
    Add(E),
    /// Adds several elements atomically.
    AddAll(Vec<E>),
    /// Removes an element, if this replica has it.
    Remove(E),
    /// Removes all elements that this replica has.
    Clear,
}

/// An update of an [`OrMap`] whose values have the operation `O`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum MapOp<K, O> {
    /// Updates the value of a key, which is initially empty.
    Update(K, O),
    /// Removes a key, if this replica has it.
    Remove(K),
    /// Removes all keys that this replica has.
    Clear,
}

/// The elements of an [`OrSet`].
#[derive(Debug, Clone)]
pub struct SetStore<E>(BTreeMap<E, Vec<Dot>>);

impl<E: Ord> SetStore<E> {
    /// Returns whether the set contains `element`.
    pub fn contains<Q: Ord + ?Sized>(&self, element: &Q) -> bool
    where
        E: Borrow<Q>,
    {
        self.0.contains_key(element)
    }

    /// Returns the elements in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = &E> {
        self.0.keys()
    }

    /// Returns the number of elements.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether the set has no elements.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<E> Default for SetStore<E> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<E: Data + Ord> DotStore for SetStore<E> {
    type Entry = E;
    type Op = SetOp<E>;

    fn kind() -> String {
        "OrSet".to_owned()
    }

    fn plan(&self, op: SetOp<E>, removed: &mut Vec<Dot>) -> Vec<E> {
        let (elements, is_added) = match op {
            SetOp::Add(element) => (vec![element], true),
            SetOp::AddAll(elements) => (elements, true),
            SetOp::Remove(element) => (vec![element], false),
            SetOp::Clear => {
                self.collect_dots(removed);
                return Vec::new();
            }
        };

        // An add also replaces the observed dots, so that repeating it does not grow the set.
        let observed = elements.iter().filter_map(|element| self.0.get(element));
        removed.extend(observed.flatten().cloned());
        if is_added { elements } else { Vec::new() }
    }

    fn index(&mut self, dot: Dot, element: &E) {
        let dots = self.0.entry(element.clone()).or_default();
        // Only concurrent adds give an element several dots, so spare capacity would be wasted.
        dots.reserve_exact(1);
        dots.push(dot);
    }

    fn unindex(&mut self, dot: &Dot, element: &E) -> bool {
        if let Some(dots) = self.0.get_mut(element) {
            dots.retain(|other| other != dot);
            if dots.is_empty() {
                self.0.remove(element);
            }
        }

        self.0.is_empty()
    }

    fn collect_dots(&self, dots: &mut Vec<Dot>) {
        dots.extend(self.0.values().flatten().cloned());
    }
}

/// The values of an [`MvRegister`].
#[derive(Debug, Clone)]
pub struct RegisterStore<V>(BTreeMap<Dot, V>);

impl<V> RegisterStore<V> {
    /// Returns one value per concurrent write, in the same order on every replica.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.0.values()
    }
}

impl<V> Default for RegisterStore<V> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<V: Data> DotStore for RegisterStore<V> {
    type Entry = V;
    type Op = V;

    fn kind() -> String {
        "MvRegister".to_owned()
    }

    fn plan(&self, value: V, removed: &mut Vec<Dot>) -> Vec<V> {
        self.collect_dots(removed);
        vec![value]
    }

    fn index(&mut self, dot: Dot, value: &V) {
        self.0.insert(dot, value.clone());
    }

    fn unindex(&mut self, dot: &Dot, _: &V) -> bool {
        self.0.remove(dot);
        self.0.is_empty()
    }

    fn collect_dots(&self, dots: &mut Vec<Dot>) {
        dots.extend(self.0.keys().cloned());
    }
}

/// The keys of an [`OrMap`], and the stores of their values.
#[derive(Debug, Clone)]
pub struct MapStore<K, S>(BTreeMap<K, S>);

impl<K: Ord, S> MapStore<K, S> {
    /// Returns the value of `key`.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&S>
    where
        K: Borrow<Q>,
    {
        self.0.get(key)
    }

    /// Returns the keys in ascending order, with their values.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &S)> {
        self.0.iter()
    }

    /// Returns the number of keys.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether the map has no keys.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<K, S> Default for MapStore<K, S> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Data + Ord, S: DotStore> DotStore for MapStore<K, S> {
    type Entry = (K, S::Entry);
    type Op = MapOp<K, S::Op>;

    fn kind() -> String {
        format!("OrMap<{}>", S::kind())
    }

    fn plan(&self, op: Self::Op, removed: &mut Vec<Dot>) -> Vec<Self::Entry> {
        match op {
            MapOp::Update(key, op) => {
                let empty = S::default();
                return self
                    .0
                    .get(&key)
                    .unwrap_or(&empty)
                    .plan(op, removed)
                    .into_iter()
                    .map(|entry| (key.clone(), entry))
                    .collect();
            }
            MapOp::Remove(key) => {
                if let Some(value) = self.0.get(&key) {
                    value.collect_dots(removed);
                }
            }
            MapOp::Clear => self.collect_dots(removed),
        }

        Vec::new()
    }

    fn index(&mut self, dot: Dot, (key, entry): &Self::Entry) {
        self.0.entry(key.clone()).or_default().index(dot, entry);
    }

    fn unindex(&mut self, dot: &Dot, (key, entry): &Self::Entry) -> bool {
        if let Some(value) = self.0.get_mut(key) {
            let is_empty = value.unindex(dot, entry);
            if is_empty {
                self.0.remove(key);
            }
        }

        self.0.is_empty()
    }

    fn collect_dots(&self, dots: &mut Vec<Dot>) {
        for value in self.0.values() {
            value.collect_dots(dots);
        }
    }
}
