//! [`DeltaLog`]: the recent changes of a replicator, for its peers.

use std::collections::VecDeque;

use super::message::Bytes;

/// The records that most recently changed the state. Positions start at 1.
#[derive(Debug, Default)]
pub(super) struct DeltaLog {
    /// Each record, with the session of the peer that sent it and therefore does not need it.
    records: VecDeque<(Bytes, Option<u64>)>,
    head: u64,
    bytes: usize,
}

impl DeltaLog {
    /// Returns the position of the last record.
    pub(super) const fn head(&self) -> u64 {
        self.head
    }

    /// Appends a record, and drops the oldest ones until the log fits into `max_bytes`.
    pub(super) fn push(&mut self, record: Bytes, origin: Option<u64>, max_bytes: usize) {
        self.head += 1;
        self.bytes += record.len();
        self.records.push_back((record, origin));

        while self.bytes > max_bytes
            && let Some((oldest, _)) = self.records.pop_front()
        {
            self.bytes -= oldest.len();
        }
    }

    /// Returns the records after `position` that the peer with `session` needs, or `None` if some
    /// were dropped.
    pub(super) fn since(&self, position: u64, session: u64) -> Option<Vec<Bytes>> {
        let count = usize::try_from(self.head - position).ok()?;
        let start = self.records.len().checked_sub(count)?;

        let needed = self
            .records
            .range(start..)
            .filter(|(_, origin)| *origin != Some(session));
        Some(needed.map(|(record, _)| record.clone()).collect())
    }
}
