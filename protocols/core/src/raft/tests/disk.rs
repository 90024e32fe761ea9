//! A Raft journal on a simulated disk.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use greenroom_sim::{Boot, Effect};

use super::peer::{Command, PeerEvent};
use super::state_machine::KvStateMachine;
use super::*;

/// One atomic disk write, containing all items queued while the previous write was in flight.
pub(super) type Record = Vec<Item>;

#[derive(Debug, Clone)]
pub(super) enum Item {
    Write(StorageWrite<Command>),
    /// A state machine snapshot: its last included index and its data.
    Snapshot(u64, Arc<[u8]>),
}

/// A journal with at most one write in flight, so that no record can follow a failed one.
pub(super) struct Disk {
    pub(super) contents: DiskContents,
    /// The sequence number of the last durable record. A real journal stores it in a header after
    /// each write, to distinguish a torn write from later corruption.
    durable_seq: Rc<Cell<u64>>,
    inflight: Record,
    is_writing: bool,
    pending: Record,
}

/// The durable contents of the disk.
pub(super) struct DiskContents {
    pub(super) state: PersistentState<Command>,
    /// Snapshot data by last included index.
    snapshots: BTreeMap<u64, Vec<u8>>,
}

impl DiskContents {
    fn apply(&mut self, record: &Record) -> Result<(), LogGapError> {
        for item in record {
            match item {
                Item::Write(write) => {
                    for chunk in &write.chunks {
                        let snapshot = self
                            .snapshots
                            .entry(chunk.snapshot.last_included.index)
                            .or_default();
                        snapshot.truncate(chunk.offset as usize);
                        snapshot.extend(&chunk.bytes[..]);
                    }

                    self.state.apply(write.clone())?;
                    if let Some(compaction) = &write.compaction {
                        // Keep the previous snapshot, which may still be in transfer.
                        let previous_index = compaction.compacted.index;
                        self.snapshots.retain(|index, _| *index >= previous_index);
                    }
                }
                Item::Snapshot(index, snapshot) => {
                    drop(self.snapshots.insert(*index, snapshot.to_vec()))
                }
            }
        }

        Ok(())
    }

    /// Reads the requested chunk, or returns `None` if the snapshot no longer exists.
    pub(super) fn read_chunk(&self, request: &SnapshotChunkRequest) -> Option<Arc<[u8]>> {
        let snapshot = self.snapshots.get(&request.snapshot.last_included.index)?;
        let offset = request.offset as usize;
        Some(snapshot[offset..offset + request.length].into())
    }

    /// Replaces the evicted entries in `message`, or returns `None` if one has been compacted.
    pub(super) fn load_entries(&self, mut message: Message<Command>) -> Option<Message<Command>> {
        if let Body::Immediate(ImmediateMessage::AppendEntries { entries, .. }) = &mut message.body
        {
            for entry in entries.iter_mut().filter(|entry| entry.is_evicted()) {
                let offset = entry.id.index.checked_sub(self.state.compacted.index + 1)?;
                *entry = Arc::clone(&self.state.entries[offset as usize]);
            }
        }
        Some(message)
    }

    /// Restores the state machine from the latest snapshot.
    pub(super) fn state_machine(&self) -> KvStateMachine {
        match &self.state.snapshot {
            None => KvStateMachine::default(),
            Some(snapshot) => {
                KvStateMachine::from_snapshot(&self.snapshots[&snapshot.last_included.index])
            }
        }
    }
}

impl Disk {
    /// Replays the journal on top of `initial_state()`. Returns `None` if the journal is corrupt.
    pub(super) fn open(
        boot: &Boot<Record>,
        durable_seq: &Rc<Cell<u64>>,
        initial_state: impl FnOnce() -> PersistentState<Command>,
    ) -> Option<Self> {
        let mut contents = DiskContents {
            state: initial_state(),
            snapshots: BTreeMap::new(),
        };

        let mut last_seq = 0;
        for stored in &boot.disk {
            match &stored.record {
                None if stored.index > durable_seq.get() => break,
                Some(record) if stored.index == last_seq + 1 => {
                    contents.apply(record).ok()?;
                    last_seq = stored.index;
                }
                _ => return None,
            }
        }

        if last_seq < durable_seq.get() {
            return None;
        }

        durable_seq.set(last_seq);
        Some(Self {
            contents,
            durable_seq: Rc::clone(durable_seq),
            inflight: Vec::new(),
            is_writing: false,
            pending: Vec::new(),
        })
    }

    /// Queues `item` for the next write.
    pub(super) fn write(&mut self, item: Item) {
        self.pending.push(item);
    }

    /// Starts a write of the queued items, unless one is already in flight.
    pub(super) fn poll_write(&mut self) -> Option<Effect<Message<Command>, PeerEvent, Record>> {
        if self.is_writing || self.pending.is_empty() {
            return None;
        }

        self.is_writing = true;
        self.inflight = std::mem::take(&mut self.pending);
        Some(Effect::Persist {
            index: self.durable_seq.get() + 1,
            record: self.inflight.clone(),
        })
    }

    /// Completes the in-flight write and returns the resulting inputs for the replica.
    pub(super) fn complete_write(&mut self) -> Vec<Input<Command>> {
        self.is_writing = false;
        self.durable_seq.set(self.durable_seq.get() + 1);
        let applied = self.contents.apply(&self.inflight);
        applied.expect("journal writes are contiguous");

        let inputs = self.inflight.drain(..).map(|item| match item {
            Item::Write(write) => Input::Persisted(write.seq),
            Item::Snapshot(index, snapshot) => Input::SnapshotTaken {
                index,
                digest: SnapshotDigest {
                    length: snapshot.len() as u64,
                    checksum: crc32c::crc32c(&snapshot),
                },
            },
        });

        inputs.collect()
    }
}
