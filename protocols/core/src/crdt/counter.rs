//! Grow-only and positive-negative counters.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::pruned::Pruned;
use super::replicated::{CounterOverflow, Crdt, CrdtReplicaId, Writer};

/// A grow-only counter (G-Counter). Its operation is the amount to add.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Encoded", into = "Encoded")]
pub struct GCounter {
    /// The sum of the slots of pruned replicas. Each copy is a lower bound of their true total, so
    /// merging by maximum cannot count an increment twice.
    base: u64,
    slots: BTreeMap<CrdtReplicaId, u64>,
}

/// JSON allows only strings as the keys of a map, so the slots are a list.
type Encoded = (u64, Vec<(CrdtReplicaId, u64)>);

impl From<Encoded> for GCounter {
    fn from((base, slots): Encoded) -> Self {
        let slots = slots.into_iter().filter(|(_, count)| *count > 0).collect();
        Self { base, slots }
    }
}

impl From<GCounter> for Encoded {
    fn from(counter: GCounter) -> Self {
        (counter.base, counter.slots.into_iter().collect())
    }
}

impl GCounter {
    /// Returns the sum of all increments, or `u64::MAX` if concurrent increments have exceeded it.
    #[must_use]
    pub fn value(&self) -> u64 {
        self.slots
            .values()
            .copied()
            .fold(self.base, u64::saturating_add)
    }

    fn slot(&self, replica: &CrdtReplicaId) -> u64 {
        self.slots.get(replica).copied().unwrap_or(0)
    }
}

impl Crdt for GCounter {
    type Op = u64;

    fn kind() -> String {
        "GCounter".to_owned()
    }

    fn delta(&self, amount: u64, writer: &Writer) -> Result<Self, CounterOverflow> {
        // The slot is part of the total, so it cannot overflow if the total does not.
        self.value().checked_add(amount).ok_or(CounterOverflow)?;

        let count = self.slot(&writer.replica) + amount;
        Ok(Self::from((0, vec![(writer.replica.clone(), count)])))
    }

    fn merge(&mut self, other: &Self) -> bool {
        let mut is_changed = other.base > self.base;
        self.base = self.base.max(other.base);

        for (replica, &count) in &other.slots {
            if count > self.slot(replica) {
                self.slots.insert(replica.clone(), count);
                is_changed = true;
            }
        }

        is_changed
    }

    fn replicas(&self) -> Vec<(CrdtReplicaId, bool)> {
        self.slots.keys().map(|id| (id.clone(), true)).collect()
    }

    fn prune(&mut self, pruned: &Pruned) {
        for (_, count) in self.slots.extract_if(.., |id, _| pruned.contains(id)) {
            self.base = self.base.saturating_add(count);
        }
    }
}

/// A counter that can be incremented and decremented (PN-Counter). Its operation is the amount to
/// add. It cannot enforce a bound, such as a stock that must not be negative.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PnCounter(GCounter, GCounter);

impl PnCounter {
    /// Returns the increments minus the decrements.
    #[must_use]
    pub fn value(&self) -> i128 {
        i128::from(self.0.value()) - i128::from(self.1.value())
    }
}

impl Crdt for PnCounter {
    type Op = i64;

    fn kind() -> String {
        "PnCounter".to_owned()
    }

    fn delta(&self, amount: i64, writer: &Writer) -> Result<Self, CounterOverflow> {
        let magnitude = amount.unsigned_abs();
        if amount < 0 {
            Ok(Self(GCounter::default(), self.1.delta(magnitude, writer)?))
        } else {
            Ok(Self(self.0.delta(magnitude, writer)?, GCounter::default()))
        }
    }

    fn merge(&mut self, other: &Self) -> bool {
        let increments_changed = self.0.merge(&other.0);
        let decrements_changed = self.1.merge(&other.1);
        increments_changed || decrements_changed
    }

    fn replicas(&self) -> Vec<(CrdtReplicaId, bool)> {
        [self.0.replicas(), self.1.replicas()].concat()
    }

    fn prune(&mut self, pruned: &Pruned) {
        self.0.prune(pruned);
        self.1.prune(pruned);
    }
}
