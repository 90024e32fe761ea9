//! [`TimerTable`]: the replicated state of all durable timers. It reads no clock: all times come
//! from commands and queries, in milliseconds since the Unix epoch.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;

use greenroom_protocols::replicated_log::StateMachine;
use serde::{Deserialize, Serialize};

// All replicas must agree on these limits, so a change needs a new command version.

/// The most timers per entity. It bounds the response of `list`, and catches generated names.
pub(super) const MAX_TIMERS_PER_ENTITY: usize = 100;
/// The most bytes of all timers. Every node keeps them in memory and writes them in each snapshot.
pub(super) const MAX_TABLE_SIZE: usize = 16 << 20;
/// The bytes that are added to the size of each timer's address and payload.
const TIMER_OVERHEAD: usize = 64;

/// The identity of a timer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Address {
    pub(super) entity_type: String,
    pub(super) key: String,
    pub(super) name: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Timer {
    pub(super) address: Address,
    /// The earliest scheduled time that has not been acknowledged.
    pub(super) due: u64,
    pub(super) period: Option<NonZeroU64>,
    #[serde(with = "serde_bytes")]
    pub(super) payload: Vec<u8>,
    /// The number of failed deliveries for `due`.
    pub(super) failures: u32,
    /// The time of the next delivery, which is later than `due` after a failure.
    pub(super) deliver_at: u64,
}

/// `Acknowledge` and `Postpone` are idempotent, and do nothing if the timer has been replaced or
/// has moved past `due`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Command {
    Set(Timer),
    Cancel(Address),
    Acknowledge {
        id: u64,
        due: u64,
        missed: u64,
    },
    Postpone {
        id: u64,
        due: u64,
        failures: u32,
        until: u64,
    },
}

/// The reason why `Set` changed nothing.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Refusal {
    EntityFull,
    TableFull,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "Snapshot")]
pub(crate) struct TimerTable {
    last_id: u64,
    timers: BTreeMap<u64, Timer>,
    #[serde(skip)]
    by_address: BTreeMap<Address, u64>,
    /// The delivery time and the ID of each timer, by entity type.
    #[serde(skip)]
    queues: BTreeMap<String, BTreeSet<(u64, u64)>>,
    #[serde(skip)]
    size: usize,
}

/// The serialized fields of a [`TimerTable`], from which the others are rebuilt.
#[derive(Deserialize)]
struct Snapshot {
    last_id: u64,
    timers: BTreeMap<u64, Timer>,
}

impl Timer {
    fn size(&self) -> usize {
        let Address {
            entity_type,
            key,
            name,
        } = &self.address;
        TIMER_OVERHEAD + entity_type.len() + key.len() + name.len() + self.payload.len()
    }
}

impl TimerTable {
    /// Returns the timers of one entity with their IDs, ordered by name.
    pub(super) fn of_entity(
        &self,
        entity_type: &str,
        key: &str,
    ) -> impl Iterator<Item = (u64, &Timer)> {
        let first = Address {
            entity_type: entity_type.to_owned(),
            key: key.to_owned(),
            name: String::new(),
        };
        let timers = self.by_address.range(first..);
        timers
            .take_while(move |(address, _)| {
                address.entity_type == entity_type && address.key == key
            })
            .filter_map(|(_, id)| Some((*id, self.timers.get(id)?)))
    }

    /// Returns the timers of `entity_type` to deliver at `now`, the longest waiting first.
    pub(super) fn deliverable(
        &self,
        entity_type: &str,
        now: u64,
    ) -> impl Iterator<Item = (u64, &Timer)> {
        let queue = self.queues.get(entity_type).into_iter().flatten();
        queue
            .take_while(move |(deliver_at, _)| *deliver_at <= now)
            .filter_map(|(_, id)| Some((*id, self.timers.get(id)?)))
    }

    /// Returns the time at which the first timer of `entity_type` is deliverable.
    pub(super) fn earliest_delivery(&self, entity_type: &str) -> Option<u64> {
        Some(self.queues.get(entity_type)?.first()?.0)
    }

    /// Describes the ticks that were due before `time` and are not acknowledged.
    #[cfg(feature = "testkit")]
    pub(crate) fn overdue(&self, time: std::time::SystemTime) -> Vec<String> {
        let (timers, time) = (self.timers.values(), super::clock::unix_millis(time));
        let describe = |timer: &Timer| {
            let address = &timer.address;
            let (name, entity_type, key) = (&address.name, &address.entity_type, &address.key);
            format!("timer {name:?} of entity {entity_type}/{key} is overdue")
        };
        timers.filter(|it| it.due < time).map(describe).collect()
    }

    /// Returns the number of timers, their size in bytes, and the earliest unacknowledged time.
    #[cfg(any(feature = "axum", feature = "metrics"))]
    pub(super) fn totals(&self) -> (usize, usize, Option<u64>) {
        let earliest = self.timers.values().map(|timer| timer.due).min();
        (self.timers.len(), self.size, earliest)
    }

    fn set(&mut self, timer: Timer) -> Result<u64, Refusal> {
        let replaced_id = self.by_address.get(&timer.address).copied();
        let replaced = replaced_id.and_then(|id| self.timers.get(&id));
        let siblings = self
            .of_entity(&timer.address.entity_type, &timer.address.key)
            .count();
        if replaced.is_none() && siblings >= MAX_TIMERS_PER_ENTITY {
            return Err(Refusal::EntityFull);
        }
        if self.size - replaced.map_or(0, Timer::size) + timer.size() > MAX_TABLE_SIZE {
            return Err(Refusal::TableFull);
        }
        if let Some(id) = replaced_id {
            self.remove(id);
        }
        self.last_id += 1;
        self.insert(self.last_id, timer);
        Ok(self.last_id)
    }

    fn insert(&mut self, id: u64, timer: Timer) {
        self.size += timer.size();
        self.by_address.insert(timer.address.clone(), id);
        let queue = self.queues.entry(timer.address.entity_type.clone());
        queue.or_default().insert((timer.deliver_at, id));
        self.timers.insert(id, timer);
    }

    fn remove(&mut self, id: u64) -> Option<Timer> {
        let timer = self.timers.remove(&id)?;
        self.size -= timer.size();
        self.by_address.remove(&timer.address);
        let queue = self.queues.get_mut(&timer.address.entity_type)?;
        queue.remove(&(timer.deliver_at, id));
        if queue.is_empty() {
            self.queues.remove(&timer.address.entity_type);
        }
        Some(timer)
    }

    fn remove_if_due(&mut self, id: u64, due: u64) -> Option<Timer> {
        self.timers.get(&id).filter(|timer| timer.due == due)?;
        self.remove(id)
    }
}

impl StateMachine for TimerTable {
    type Command = Command;
    /// The ID of the timer that was set or cancelled, or else 0.
    type Response = Result<u64, Refusal>;

    fn apply(&mut self, command: Command) -> Self::Response {
        match command {
            Command::Set(timer) => return self.set(timer),
            Command::Cancel(address) => {
                if let Some(&id) = self.by_address.get(&address) {
                    self.remove(id);
                    return Ok(id);
                }
            }
            Command::Acknowledge { id, due, missed } => {
                if let Some(mut timer) = self.remove_if_due(id, due)
                    && let Some(period) = timer.period
                {
                    let elapsed = period.get().saturating_mul(missed.saturating_add(1));
                    timer.due = due.saturating_add(elapsed);
                    (timer.deliver_at, timer.failures) = (timer.due, 0);
                    self.insert(id, timer);
                }
            }
            Command::Postpone {
                id,
                due,
                failures,
                until,
            } => {
                if let Some(mut timer) = self.remove_if_due(id, due) {
                    (timer.deliver_at, timer.failures) = (until, failures);
                    self.insert(id, timer);
                }
            }
        }
        Ok(0)
    }

    fn raise_tokens(&mut self, floor: u64) {
        self.last_id = self.last_id.max(floor);
    }
}

impl From<Snapshot> for TimerTable {
    fn from(snapshot: Snapshot) -> Self {
        let mut table = Self {
            last_id: snapshot.last_id,
            ..Self::default()
        };
        for (id, timer) in snapshot.timers {
            table.insert(id, timer);
        }
        table
    }
}

#[cfg(test)]
mod tests {
    use greenroom::codec;

    use super::*;

    fn timer(key: &str, payload_len: usize) -> Timer {
        Timer {
            address: Address {
                entity_type: "carts".to_owned(),
                key: key.to_owned(),
                name: "expire".to_owned(),
            },
            due: 10,
            period: NonZeroU64::new(5),
            payload: vec![0; payload_len],
            failures: 0,
            deliver_at: 10,
        }
    }

    #[test]
    fn snapshot_restores_the_indexes() {
        let mut table = TimerTable::default();
        for key in ["a", "b", "a", "c"] {
            table.apply(Command::Set(timer(key, 3))).unwrap();
        }
        table.apply(Command::Cancel(timer("c", 0).address)).unwrap();
        let postpone = Command::Postpone {
            id: 2,
            due: 10,
            failures: 1,
            until: 30,
        };
        table.apply(postpone).unwrap();
        let snapshot = codec::encode(1, &table).unwrap();
        let restored = codec::decode(&snapshot, 1, TimerTable::migrate_state).unwrap();
        assert_eq!(table, restored);
        assert_eq!(restored.deliverable("carts", 29).count(), 1);
        assert_eq!(restored.deliverable("carts", 30).count(), 2);
    }

    #[test]
    fn repeated_and_late_outcomes_change_nothing() {
        let mut table = TimerTable::default();
        let id = table.apply(Command::Set(timer("a", 0))).unwrap();
        for missed in [2, 2, 7] {
            table
                .apply(Command::Acknowledge {
                    id,
                    due: 10,
                    missed,
                })
                .unwrap();
        }
        let late = Command::Postpone {
            id,
            due: 10,
            failures: 1,
            until: 99,
        };
        table.apply(late).unwrap();
        assert_eq!(
            (table.timers[&id].due, table.timers[&id].deliver_at),
            (25, 25)
        );
    }

    #[test]
    fn full_table_keeps_the_timer_that_it_refuses_to_replace() {
        let mut table = TimerTable::default();
        let half = MAX_TABLE_SIZE / 2;
        let mut set = |key, payload_len| table.apply(Command::Set(timer(key, payload_len)));
        assert_eq!((set("a", half), set("b", 0)), (Ok(1), Ok(2)));
        assert_eq!(set("b", half), Err(Refusal::TableFull));
        assert_eq!(
            set("a", half),
            Ok(3),
            "a replacement frees the old timer's space"
        );
        assert_eq!(table.apply(Command::Cancel(timer("b", 0).address)), Ok(2));
    }

    #[test]
    fn ids_keep_rising_after_a_restore() {
        let mut table = TimerTable::default();
        table.raise_tokens(1000);
        assert_eq!(table.apply(Command::Set(timer("a", 0))), Ok(1001));
    }
}
