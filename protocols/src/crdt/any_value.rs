//! [`AnyKey`] and [`AnyValue`]: the data of a replicator without its types, so that the replicator
//! is compiled once.

use std::any::Any;
use std::borrow::Cow;
use std::cmp::Ordering;
use std::sync::Arc;

use greenroom::codec;
use greenroom_protocols_core::crdt::replicator::{self, Codec, Record};
use greenroom_protocols_core::crdt::{CounterOverflow, Crdt, CrdtReplicaId, Data, Pruned, Writer};

/// The schema version of the records.
const VERSION: u32 = 1;

const ONE_TYPE: &str = "a replicator has one type of keys and one of values";

pub(super) fn record_codec<K: Data + Ord, T: Crdt>() -> Codec<AnyKey, AnyValue> {
    Codec {
        kind: T::kind,
        encode: |record| {
            let record = record.map(|key, value| (key.get::<K>().clone(), value.into_inner::<T>()));
            // The state machine decodes each update before it applies it.
            codec::encode_unverified(VERSION, &record).map_err(|error| error.to_string())
        },
        decode: |bytes| {
            let record: Record<K, T> = codec::decode(bytes, VERSION, |stored| stored.unsupported())
                .map_err(|error| error.to_string())?;
            Ok(record.map(|key, value| (AnyKey::new(key), AnyValue::new(value))))
        },
    }
}

#[derive(Clone)]
pub(super) struct AnyKey {
    key: Arc<dyn Any + Send + Sync>,
    compare: fn(&Self, &Self) -> Ordering,
}

impl AnyKey {
    pub(super) fn new<K: Data + Ord>(key: K) -> Self {
        Self {
            key: Arc::new(key),
            compare: |left, right| left.get::<K>().cmp(right.get()),
        }
    }

    pub(super) fn get<K: Data>(&self) -> &K {
        self.key.downcast_ref().expect(ONE_TYPE)
    }
}

impl Ord for AnyKey {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.compare)(self, other)
    }
}

impl PartialOrd for AnyKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for AnyKey {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for AnyKey {}

/// Returns the delta of an operation on a value.
pub(super) type AnyOp =
    Box<dyn FnOnce(&AnyValue, &Writer) -> Result<AnyValue, CounterOverflow> + Send>;

pub(super) fn erase_op<T: Crdt>(op: T::Op) -> AnyOp {
    Box::new(|value, writer| value.get::<T>().delta(op, writer).map(AnyValue::new))
}

/// A CRDT. `None` stands for the default value of its type.
#[derive(Default)]
pub(super) struct AnyValue(Option<Box<dyn AnyCrdt>>);

trait AnyCrdt: Any + Send + Sync {
    fn to_value(&self) -> AnyValue;

    fn merge_into(&self, target: &mut AnyValue) -> bool;

    fn replicas(&self) -> Vec<(CrdtReplicaId, bool)>;

    fn prune(&mut self, pruned: &Pruned);
}

impl<T: Crdt> AnyCrdt for T {
    fn to_value(&self) -> AnyValue {
        AnyValue::new(self.clone())
    }

    fn merge_into(&self, target: &mut AnyValue) -> bool {
        let target: &mut dyn Any = &mut **target.0.get_or_insert_with(|| Box::<T>::default());
        target.downcast_mut::<T>().expect(ONE_TYPE).merge(self)
    }

    fn replicas(&self) -> Vec<(CrdtReplicaId, bool)> {
        Crdt::replicas(self)
    }

    fn prune(&mut self, pruned: &Pruned) {
        Crdt::prune(self, pruned);
    }
}

impl AnyValue {
    fn new(value: impl Crdt) -> Self {
        Self(Some(Box::new(value)))
    }

    pub(super) fn get<T: Crdt>(&self) -> Cow<'_, T> {
        match self.0.as_deref() {
            Some(value) => Cow::Borrowed((value as &dyn Any).downcast_ref().expect(ONE_TYPE)),
            None => Cow::default(),
        }
    }

    fn into_inner<T: Crdt>(self) -> T {
        match self.0 {
            Some(value) => *(value as Box<dyn Any>).downcast().expect(ONE_TYPE),
            None => T::default(),
        }
    }
}

impl Clone for AnyValue {
    fn clone(&self) -> Self {
        self.0.as_deref().map(AnyCrdt::to_value).unwrap_or_default()
    }
}

impl replicator::Value for AnyValue {
    type Op = AnyOp;

    fn delta(&self, op: AnyOp, writer: &Writer) -> Result<Self, CounterOverflow> {
        op(self, writer)
    }

    fn merge(&mut self, other: &Self) -> bool {
        other.0.as_ref().is_some_and(|other| other.merge_into(self))
    }

    fn replicas(&self) -> Vec<(CrdtReplicaId, bool)> {
        self.0.as_deref().map(AnyCrdt::replicas).unwrap_or_default()
    }

    fn prune(&mut self, pruned: &Pruned) {
        if let Some(value) = self.0.as_deref_mut() {
            value.prune(pruned);
        }
    }
}
