//! Durable state: a checkpoint and the records since then.

use std::collections::VecDeque;

use super::machine::{Output, Replicator};
use super::message::{Batch, Bytes};
use super::value::Value;

/// The writes of a durable replicator, with one in flight.
pub(super) struct Persistence<K> {
    pub(super) unwritten: Vec<Bytes>,
    /// The number of local updates in `unwritten`.
    pub(super) unwritten_updates: usize,
    /// The index of the last write.
    index: u64,
    in_flight: Option<Write>,
    /// The log position up to which records are durable.
    position: u64,
    checkpoint_bytes: usize,
    bytes_since_checkpoint: usize,
    /// The outputs that wait until a log position is durable.
    waiting: VecDeque<(u64, Output<K>)>,
}

/// A write that is not yet durable.
struct Write {
    /// The log position that the write covers.
    position: u64,
    is_checkpoint: bool,
}

impl<K> Default for Persistence<K> {
    fn default() -> Self {
        Self {
            unwritten: Vec::new(),
            unwritten_updates: 0,
            index: 0,
            in_flight: None,
            position: 0,
            checkpoint_bytes: 0,
            bytes_since_checkpoint: 0,
            waiting: VecDeque::new(),
        }
    }
}

impl<K: Clone + Ord, T: Value> Replicator<K, T> {
    /// Merges what an earlier generation [stored](Output::Persist) at `index`. Call it in ascending
    /// order of the indices, before the first input.
    ///
    /// # Errors
    ///
    /// Returns the reason if the bytes cannot be decoded. Nothing is merged.
    pub fn recover(&mut self, index: u64, bytes: &[u8]) -> Result<(), String> {
        let (batch, records) = self.codec.decode_batch(bytes)?;
        for (record, bytes) in records.into_iter().zip(batch.records) {
            self.merge(record.0, bytes, None);
        }

        self.outputs.clear();

        match self.disk.index {
            0 => self.disk.checkpoint_bytes = bytes.len(),
            _ => self.disk.bytes_since_checkpoint += bytes.len(),
        }
        self.disk.index = index;

        // Of all that was merged, only this generation's entry in the roster is not on the disk.
        self.disk.unwritten = vec![self.encode_roster()];
        Ok(())
    }

    /// Returns whether the log up to `position` is durable, or does not have to be.
    pub(super) const fn is_stored(&self, position: u64) -> bool {
        !self.config.is_durable() || self.disk.position >= position
    }

    pub(super) fn output_once_stored(&mut self, output: Output<K>) {
        let head = self.log.head();
        if self.is_stored(head) {
            self.outputs.push_back(output);
        } else if !self.disk.waiting.iter().any(|(_, other)| *other == output) {
            self.disk.waiting.push_back((head, output));
        }
    }

    pub(super) fn start_write(&mut self) {
        if self.disk.in_flight.is_some() || self.disk.unwritten.is_empty() {
            return;
        }

        // A checkpoint waits for as many bytes as the last one had, so its cost per update is
        // proportional to the size of the update.
        let threshold = self.disk.checkpoint_bytes.max(self.config.chunk_bytes);
        let mut checkpoint = None;
        if self.disk.bytes_since_checkpoint > threshold {
            let values = self.entries.keys().map(|key| self.encode_value(key));
            let roster = std::iter::once(Ok(self.encode_roster()));
            match roster.chain(values).collect() {
                Ok(records) => checkpoint = Some(records),
                Err(error) => self.report(error),
            }

            self.disk.bytes_since_checkpoint = 0;
        }

        let disk = &mut self.disk;
        let is_checkpoint = checkpoint.is_some();
        let deltas = std::mem::take(&mut disk.unwritten);
        disk.unwritten_updates = 0;

        let records = checkpoint.unwrap_or(deltas);
        let bytes = Batch { records, sync: 0 }.encode();
        if is_checkpoint {
            disk.checkpoint_bytes = bytes.len();
        } else {
            disk.bytes_since_checkpoint += bytes.len();
        }

        disk.index += 1;
        disk.in_flight = Some(Write {
            position: self.log.head(),
            is_checkpoint,
        });
        self.outputs.push_back(Output::Persist(disk.index, bytes));
    }

    pub(super) fn persisted(&mut self, index: u64) {
        if index != self.disk.index {
            return;
        }
        let Some(Write {
            position,
            is_checkpoint,
        }) = self.disk.in_flight.take()
        else {
            return;
        };

        self.disk.position = position;
        if is_checkpoint {
            self.outputs.push_back(Output::Discard(index));
        }

        while let Some((_, output)) = self.disk.waiting.pop_front_if(|(at, _)| *at <= position) {
            self.outputs.push_back(output);
        }
    }
}
