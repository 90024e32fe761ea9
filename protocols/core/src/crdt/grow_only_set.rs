//! The grow-only set.

use std::collections::BTreeSet;
use std::ops::Deref;

use serde::{Deserialize, Serialize};

use super::replicated::{CounterOverflow, Crdt, Data, Writer};

/// A grow-only set (G-Set). Its operation is the element to add. It dereferences to its elements.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GSet<E: Ord>(BTreeSet<E>);

impl<E: Ord> Default for GSet<E> {
    fn default() -> Self {
        Self(BTreeSet::new())
    }
}

impl<E: Ord> Deref for GSet<E> {
    type Target = BTreeSet<E>;

    fn deref(&self) -> &BTreeSet<E> {
        &self.0
    }
}

impl<E: Data + Ord> Crdt for GSet<E> {
    type Op = E;

    fn kind() -> String {
        "GSet".to_owned()
    }

    fn delta(&self, element: E, _: &Writer) -> Result<Self, CounterOverflow> {
        Ok(Self(BTreeSet::from([element])))
    }

    fn merge(&mut self, other: &Self) -> bool {
        let len = self.0.len();
        self.0.extend(other.0.iter().cloned());
        self.0.len() > len
    }
}
