//! [`Register`] and [`KeyValue`]: models of what many services are.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::hash::{Hash, Hasher};

use super::Model;
use crate::trace::TraceHasher;

/// A place that holds one value, or none yet.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Register<V>(Option<V>);

/// Many registers, each with its key.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct KeyValue<K, V>(BTreeMap<K, V>);

/// What a register can be asked for.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum RegisterOp<V> {
    /// Its value: [`RegisterRet::Value`].
    Read,
    /// To hold this value: [`RegisterRet::Written`].
    Write(V),
    /// To hold the second value if it holds the first: [`RegisterRet::Written`], or else
    /// [`RegisterRet::Value`].
    CompareAndSwap(Option<V>, V),
}

/// What a register answers.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum RegisterRet<V> {
    /// It holds this.
    Value(Option<V>),
    /// It holds the new value.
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
        self.0.extend(value.map(|value| (key.clone(), value)));
        ret
    }

    fn partition((key, _): &(K, RegisterOp<V>)) -> u64 {
        let mut hasher = TraceHasher::default();
        key.hash(&mut hasher);
        hasher.finish()
    }
}
