//! [`MemoryLog`]: log storage for an openraft replica.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::ops::RangeBounds;
use std::sync::Arc;

use openraft::storage::{LogFlushed, RaftLogStorage};
use openraft::{Entry, LogId, LogState, OptionalSend, RaftLogReader, StorageError, Vote};
use parking_lot::Mutex;

use super::TestTypeConfig;

/// An in-memory implementation of `RaftLogStorage`.
#[derive(Debug, Clone, Default)]
pub(super) struct MemoryLog(Arc<Mutex<MemoryLogState>>);

#[derive(Debug, Default)]
struct MemoryLogState {
    vote: Option<Vote<u64>>,
    purged: Option<LogId<u64>>,
    entries: BTreeMap<u64, Entry<TestTypeConfig>>,
}

type StorageResult<T = ()> = Result<T, StorageError<u64>>;

impl RaftLogReader<TestTypeConfig> for MemoryLog {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> StorageResult<Vec<Entry<TestTypeConfig>>> {
        let state = self.0.lock();
        Ok(state
            .entries
            .range(range)
            .map(|(_, entry)| entry.clone())
            .collect())
    }
}

impl RaftLogStorage<TestTypeConfig> for MemoryLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> StorageResult<LogState<TestTypeConfig>> {
        let state = self.0.lock();
        let last = state
            .entries
            .last_key_value()
            .map(|(_, entry)| entry.log_id);
        Ok(LogState {
            last_purged_log_id: state.purged,
            last_log_id: last.or(state.purged),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote<u64>) -> StorageResult {
        self.0.lock().vote = Some(*vote);
        Ok(())
    }

    async fn read_vote(&mut self) -> StorageResult<Option<Vote<u64>>> {
        Ok(self.0.lock().vote)
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<TestTypeConfig>) -> StorageResult
    where
        I: IntoIterator<Item = Entry<TestTypeConfig>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = entries.into_iter().map(|entry| (entry.log_id.index, entry));
        self.0.lock().entries.extend(entries);
        callback.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, from: LogId<u64>) -> StorageResult {
        self.0.lock().entries.split_off(&from.index);
        Ok(())
    }

    async fn purge(&mut self, up_to: LogId<u64>) -> StorageResult {
        let mut state = self.0.lock();
        state.entries = state.entries.split_off(&(up_to.index + 1));
        state.purged = Some(up_to);
        Ok(())
    }
}
