//! [`Register`] and [`KeyValue`]: common models for the linearizability checker.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::hash::{Hash, Hasher};

use super::Model;
use crate::trace_hash::TraceHasher;

/// A model of a compare-and-swap register, initially empty.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Register<V>(Option<V>);

/// A model of a key-value store, with an independent register for each key.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct KeyValue<K, V>(BTreeMap<K, V>);

/// An operation on a register.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum RegisterOp<V> {
    /// Reads the value. Returns [`RegisterRet::Value`].
    Read,
    /// Writes the value. Returns [`RegisterRet::Written`].
    Write(V),
    /// Compare-and-swap: writes the second value if the register holds the first. Returns
    /// [`RegisterRet::Written`] on success, and [`RegisterRet::Value`] otherwise.
    CompareAndSwap(Option<V>, V),
}

/// The result of a [`RegisterOp`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum RegisterRet<V> {
    /// The current value, or `None` if the register is empty.
    Value(Option<V>),
    /// The write or compare-and-swap stored its value in the register.
    Written,
}

impl<V: Clone + PartialEq> RegisterOp<V> {
    fn apply(&self, value: &mut Option<V>) -> RegisterRet<V> {
        match self {
            Self::Write(new) => *value = Some(new.clone()),
            Self::CompareAndSwap(old, new) if old == value => *value = Some(new.clone()),
            Self::Read | Self::CompareAndSwap(..) => return RegisterRet::Value(value.clone()),
        }
        RegisterRet::Written
    }
}

impl<V> Default for Register<V> {
    fn default() -> Self {
        Self(None)
    }
}

impl<V: Clone + Eq + Hash + Debug> Model for Register<V> {
    type Op = RegisterOp<V>;
    type Ret = RegisterRet<V>;

    fn apply(&mut self, op: &RegisterOp<V>) -> RegisterRet<V> {
        op.apply(&mut self.0)
    }
}

impl<K, V> Default for KeyValue<K, V> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K, V> Model for KeyValue<K, V>
where
    K: Clone + Ord + Hash + Debug,
    V: Clone + Eq + Hash + Debug,
{
    type Op = (K, RegisterOp<V>);
    type Ret = RegisterRet<V>;

    fn apply(&mut self, (key, op): &(K, RegisterOp<V>)) -> RegisterRet<V> {
        let mut value = self.0.remove(key);
        let ret = op.apply(&mut value);
        if let Some(value) = value {
            self.0.insert(key.clone(), value);
        }

        ret
    }

    fn partition((key, _): &(K, RegisterOp<V>)) -> u64 {
        let mut hasher = TraceHasher::default();
        key.hash(&mut hasher);
        hasher.finish()
    }
}
