//! [`Disk`]: simulated storage that survives crashes, and the write path of a [`World`].

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use greenroom_machine::SeededRng;

use crate::faults::Fault;
use crate::node::{DiskRecord, Node, NodeId, Received};
use crate::world::{SimEvent, World};

/// Time until a write is durable, modeled on an SSD with an occasional slow fsync.
const SYNC_LATENCY: Range<Duration> = Duration::from_micros(100)..Duration::from_millis(5);

#[derive(Debug, Clone)]
pub(crate) struct Disk<R> {
    /// Durable records. `None` marks a corrupt record.
    records: BTreeMap<u64, Option<R>>,
    /// Writes that are not yet durable, in completion order.
    unsynced: VecDeque<(u64, R)>,
    /// The time at which the simulated disk completes the last of its pending writes.
    busy_until: Duration,
}

impl<R: Clone> Disk<R> {
    pub(crate) const fn new() -> Self {
        Self {
            records: BTreeMap::new(),
            unsynced: VecDeque::new(),
            busy_until: Duration::ZERO,
        }
    }

    /// Starts a write and returns its completion time.
    pub(crate) fn write(
        &mut self,
        index: u64,
        record: R,
        now: Duration,
        rng: &mut SeededRng,
    ) -> Duration {
        self.unsynced.push_back((index, record));
        self.busy_until = self.busy_until.max(now + rng.duration_in(&SYNC_LATENCY));
        self.busy_until
    }

    /// Removes the oldest unsynced write. The caller decides whether it becomes durable.
    pub(crate) fn pop_unsynced(&mut self) -> Option<(u64, R)> {
        self.unsynced.pop_front()
    }

    pub(crate) fn store(&mut self, index: u64, record: Option<R>) {
        self.records.insert(index, record);
    }

    pub(crate) fn discard(&mut self, below: u64) {
        self.records = self.records.split_off(&below);
    }

    /// Simulates a crash: a random prefix of the unsynced writes survives, and the rest is lost.
    pub(crate) fn crash(&mut self, rng: &mut SeededRng) {
        let surviving = rng.random_below(self.unsynced.len() as u64 + 1) as usize;
        for (index, record) in self.unsynced.drain(..).take(surviving) {
            self.records.insert(index, Some(record));
        }

        self.busy_until = Duration::ZERO;
    }

    /// Corrupts a random record. Returns `false` if the disk is empty or that record was already
    /// corrupt.
    pub(crate) fn corrupt_random_record(&mut self, rng: &mut SeededRng) -> bool {
        let position = rng.random_below(self.records.len() as u64) as usize;
        match self.records.values_mut().nth(position) {
            Some(record) => record.take().is_some(),
            None => false,
        }
    }

    pub(crate) fn read(&self) -> Vec<DiskRecord<R>> {
        self.records
            .iter()
            .map(|(index, record)| DiskRecord {
                index: *index,
                record: record.clone(),
            })
            .collect()
    }
}

impl<N: Node> World<N> {
    /// Corrupts a random record on the disk of `node`.
    pub(crate) fn inject_bit_rot(&mut self, node: NodeId) {
        let slot = self.slots.get_mut(node.index());
        let Some(disk) = slot.and_then(|slot| slot.disk.as_mut()) else {
            return;
        };

        if disk.corrupt_random_record(&mut self.rng) {
            self.coverage.add("bit rot", 1);
        }
    }

    /// Starts writing `record` to the disk of `node`.
    pub(crate) fn persist(&mut self, node: NodeId, index: u64, record: N::Record) {
        let mut start = self.now;
        for fault in &self.faults {
            if let Fault::SlowDisk(slow, delay) = fault
                && *slow == node
            {
                start += *delay;
                self.coverage.add(fault.name(), 1);
            }
        }

        let slot = &mut self.slots[node.index()];
        let boot_count = slot.boot_count;
        let disk = slot.disk.get_or_insert_with(|| Box::new(Disk::new()));
        let at = disk.write(index, record, start, &mut self.rng);
        self.queue
            .schedule(at, SimEvent::Synced { node, boot_count });
    }

    /// Completes the oldest pending write of `node`, applying any active disk faults.
    pub(crate) fn complete_write(&mut self, node: NodeId) {
        let torn = self.take_one_shot(&Fault::TornWrite(node));
        let misdirected = self.take_one_shot(&Fault::MisdirectedWrite(node));
        let full = self.faults.contains(&Fault::FullDisk(node));
        let failing = self.faults.contains(&Fault::FailingDisk(node));

        let Some(disk) = &mut self.slots[node.index()].disk else {
            return;
        };
        let Some((index, record)) = disk.pop_unsynced() else {
            return;
        };

        if torn {
            disk.store(index, None);
            self.crash(node);
            self.restart(node);
            return;
        }

        if misdirected {
            disk.corrupt_random_record(&mut self.rng);
        } else if !full && (!failing || self.rng.random_bool(0.5)) {
            disk.store(index, Some(record));
        }

        let received = if full || failing {
            let fault = if full { "full disk" } else { "failed write" };
            self.coverage.add(fault, 1);
            Received::PersistFailed(index)
        } else {
            Received::Persisted(index)
        };

        self.deliver(node, N::received(received));
    }
}
