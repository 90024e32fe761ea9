//! [`CheckpointedLog`]: a state that is kept as what has happened to it.

use greenroom::Failure;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::store::{Batch, Journal};

/// Below so many bytes what has happened is not summed up.
const MIN_CHECKPOINT_BYTES: usize = 64 << 10;

/// A state that is kept on a shelf as it was once, and what has happened to it since. Once that is
/// longer than the state, it is written anew.
pub(crate) struct CheckpointedLog<S, E> {
    keyspace: u8,
    state: S,
    apply: fn(&mut S, &E),
    /// The index of the next record. The first one is the state.
    next_index: u64,
    /// How many bytes the state had, and all since then.
    checkpoint_bytes: usize,
    bytes_since_checkpoint: usize,
}

impl<S: Default + Serialize + DeserializeOwned, E: Serialize + DeserializeOwned>
    CheckpointedLog<S, E>
{
    /// What is on this shelf.
    pub(crate) async fn open(
        journal: &Journal,
        keyspace: u8,
        apply: fn(&mut S, &E),
    ) -> Result<Self, Failure> {
        let mut log = Self {
            keyspace,
            state: S::default(),
            apply,
            next_index: 1,
            checkpoint_bytes: 0,
            bytes_since_checkpoint: 0,
        };
        for (index, record) in journal.read_all(keyspace).await? {
            if index == 0 {
                log.state = postcard::from_bytes(&record)?;
                log.checkpoint_bytes = record.len();
            } else {
                apply(&mut log.state, &postcard::from_bytes(&record)?);
                log.next_index = index + 1;
                log.bytes_since_checkpoint += record.len();
            }
        }
        Ok(log)
    }

    pub(crate) const fn state(&self) -> &S {
        &self.state
    }

    /// Something happens, which is kept with the rest of the batch.
    pub(crate) fn append(&mut self, event: &E, batch: &mut Batch) {
        (self.apply)(&mut self.state, event);
        let record = postcard::to_allocvec(event).expect("memory takes all");
        self.bytes_since_checkpoint += record.len();
        if self.bytes_since_checkpoint <= self.checkpoint_bytes.max(MIN_CHECKPOINT_BYTES) {
            batch.put(self.keyspace, self.next_index, record);
            self.next_index += 1;
            return;
        }
        let state = postcard::to_allocvec(&self.state).expect("memory takes all");
        (
            self.checkpoint_bytes,
            self.bytes_since_checkpoint,
            self.next_index,
        ) = (state.len(), 0, 1);
        batch.delete_range(self.keyspace, ..);
        batch.put(self.keyspace, 0, state);
    }
}
