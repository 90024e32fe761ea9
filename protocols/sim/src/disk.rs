//! [`Disk`]: what a node finds again after a crash, and how a world writes to it.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use greenroom_machine::SeededRng;

use crate::faults::Fault;
use crate::node::{DiskRecord, Node, NodeId, Received};
use crate::world::{SimEvent, World};

/// How long it takes until a record is durable: as on an SSD, whose sync is slow now and then.
const SYNC_LATENCY: Range<Duration> = Duration::from_micros(100)..Duration::from_millis(5);

#[derive(Debug, Clone)]
pub(crate) struct Disk<R> {
    /// What is durable; `None` where it is damaged.
    records: BTreeMap<u64, Option<R>>,
    /// What is not yet, in the order in which it will be.
    unsynced: VecDeque<(u64, R)>,
    /// When the last of it is.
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

    /// Begins to write, and says when it will be done.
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

    /// The record whose time has come; whether it is durable is the caller's to say.
    pub(crate) fn pop_unsynced(&mut self) -> Option<(u64, R)> {
        self.unsynced.pop_front()
    }

    pub(crate) fn store(&mut self, index: u64, record: Option<R>) {
        self.records.insert(index, record);
    }

    pub(crate) fn discard(&mut self, below: u64) {
        self.records = self.records.split_off(&below);
    }

    /// Of what is not durable, chance decides how much has reached the disk.
    pub(crate) fn crash(&mut self, rng: &mut SeededRng) {
        let surviving = rng.random_below(self.unsynced.len() as u64 + 1) as usize;
        let surviving = self.unsynced.drain(..).take(surviving);
        self.records
            .extend(surviving.map(|(index, record)| (index, Some(record))));
        self.busy_until = Duration::ZERO;
    }

    /// Damages one record, if there is any.
    pub(crate) fn corrupt_random_record(&mut self, rng: &mut SeededRng) -> bool {
        let victim = rng.random_below(self.records.len() as u64) as usize;
        let victim = self.records.values_mut().nth(victim);
        victim.is_some_and(|record| record.take().is_some())
    }

    pub(crate) fn read(&self) -> Vec<DiskRecord<R>> {
        let records = self.records.iter();
        let disk_records = records.map(|(index, record)| DiskRecord {
            index: *index,
            record: record.clone(),
        });
        disk_records.collect()
    }
}

impl<N: Node> World<N> {
    /// Damages a record on a node's disk.
    pub(crate) fn inject_bit_rot(&mut self, node: NodeId) {
        let slot = self.slots.get_mut(node.index());
        let disk = slot.and_then(|slot| slot.disk.as_mut());
        if disk.is_some_and(|disk| disk.corrupt_random_record(&mut self.rng)) {
            self.coverage.add("bit rot", 1);
        }
    }

    /// Begins to write a record to a node's disk.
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

    /// The time of a write has come.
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
