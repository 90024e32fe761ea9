//! The last-writer-wins register.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::replicated::{CounterOverflow, Crdt, CrdtReplicaId, Data, Writer};
use crate::clocks::{HybridClock, HybridTime};

/// A last-writer-wins register (LWW-Register). Its operation is the new value.
///
/// A write has a [hybrid timestamp](HybridClock), so it replaces the value that its writer has
/// observed even if the writer's clock is behind. Of concurrent writes, only the one with the
/// highest timestamp is kept, and the [`CrdtReplicaId`] breaks a tie.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LwwRegister<V>(Option<(Marker, V)>);

/// The two components of a [`HybridTime`], and the writer.
type Marker = (u64, u32, CrdtReplicaId);

impl<V> LwwRegister<V> {
    /// Returns the value, or `None` if the register was never written.
    #[must_use]
    pub fn value(&self) -> Option<&V> {
        self.0.as_ref().map(|(_, value)| value)
    }

    /// Returns the timestamp of the value, or `None` if the register was never written.
    #[must_use]
    pub fn timestamp(&self) -> Option<HybridTime> {
        let &(millis, counter, _) = self.marker()?;
        Some(HybridTime { millis, counter })
    }

    fn marker(&self) -> Option<&Marker> {
        self.0.as_ref().map(|(marker, _)| marker)
    }
}

impl<V> Default for LwwRegister<V> {
    fn default() -> Self {
        Self(None)
    }
}

impl<V: Data> Crdt for LwwRegister<V> {
    type Op = V;

    fn kind() -> String {
        "LwwRegister".to_owned()
    }

    fn delta(&self, value: V, writer: &Writer) -> Result<Self, CounterOverflow> {
        // A merge cannot refuse a timestamp, so skew has no limit. Each register has its own clock,
        // which confines the effect of a fast wall clock to the registers that its node writes.
        let observed = self.timestamp().unwrap_or_default();
        let time = HybridClock::new(Duration::MAX)
            .observe(writer.unix_millis, observed)
            .ok()
            .filter(|time| *time > observed)
            .ok_or(CounterOverflow)?;

        let marker = (time.millis, time.counter, writer.replica.clone());
        Ok(Self(Some((marker, value))))
    }

    fn merge(&mut self, other: &Self) -> bool {
        let is_later = other.marker() > self.marker();
        if is_later {
            self.clone_from(other);
        }
        is_later
    }
}
