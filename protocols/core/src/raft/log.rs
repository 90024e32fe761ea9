//! The in-memory Raft log.

use std::collections::VecDeque;
use std::sync::Arc;

use super::entry::{Entry, EntryId, Payload};
use super::membership_config::Configuration;

/// The contiguous entries that follow the compaction point.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct RaftLog<C> {
    /// The compaction point: the ID of the entry just before the first one in `entries`.
    compacted: EntryId,
    entries: VecDeque<Arc<Entry<C>>>,
    /// The approximate total size of `entries`, in bytes.
    total_size: usize,
    /// The part of `total_size` that is not in memory.
    evicted_size: usize,
    /// The index up to which [`evict`](Self::evict) has run.
    evicted_index: u64,
    /// Each configuration with the index at which it takes effect, starting with the one at the
    /// compaction point.
    configurations: VecDeque<(u64, Arc<Configuration>)>,
}

impl<C> RaftLog<C> {
    /// Creates an empty log that continues after `compacted`, where `configuration` is in effect.
    pub(super) fn new(compacted: EntryId, configuration: Arc<Configuration>) -> Self {
        Self {
            compacted,
            entries: VecDeque::new(),
            total_size: 0,
            evicted_size: 0,
            evicted_index: 0,
            configurations: VecDeque::from([(compacted.index, configuration)]),
        }
    }

    pub(super) const fn compacted(&self) -> EntryId {
        self.compacted
    }

    /// Returns the approximate total size of the entries, in bytes.
    pub(super) const fn total_size(&self) -> usize {
        self.total_size
    }

    /// Returns the approximate size of the entries in memory, in bytes.
    pub(super) const fn resident_size(&self) -> usize {
        self.total_size - self.evicted_size
    }

    /// Drops the commands of at least `min_size` bytes up to `last_index`, which is committed.
    pub(super) fn evict(&mut self, last_index: u64, min_size: u32) {
        let count = |index: u64| index.saturating_sub(self.compacted.index) as usize;
        let entries = self.entries.iter_mut().take(count(last_index));
        for entry in entries.skip(count(self.evicted_index)) {
            self.evicted_size -= entry.evicted_size();
            Entry::evict(entry, min_size);
            self.evicted_size += entry.evicted_size();
        }

        self.evicted_index = self.evicted_index.max(last_index);
    }

    /// Returns the ID of the last entry, or the compaction point if the log is empty.
    pub(super) fn last_entry_id(&self) -> EntryId {
        self.entries.back().map_or(self.compacted, |last| last.id)
    }

    /// Returns the active configuration: the latest in the log, committed or not (thesis, 4.1).
    pub(super) fn configuration(&self) -> &Arc<Configuration> {
        let (_, configuration) = &self.configurations[self.configurations.len() - 1];
        configuration
    }

    /// Returns the index at which the active configuration took effect.
    pub(super) fn configuration_index(&self) -> u64 {
        let (start_index, _) = self.configurations[self.configurations.len() - 1];
        start_index
    }

    /// Returns the configuration at the compaction point and all later ones.
    pub(super) fn configurations(&self) -> impl Iterator<Item = &Configuration> {
        self.configurations
            .iter()
            .map(|(_, configuration)| &**configuration)
    }

    /// Returns the configuration in effect at `index`.
    pub(super) fn configuration_at(&self, index: u64) -> &Arc<Configuration> {
        let count = self
            .configurations
            .partition_point(|(start_index, _)| *start_index <= index);
        let (_, configuration) = &self.configurations[count.saturating_sub(1)];
        configuration
    }

    fn offset(&self, index: u64) -> Option<usize> {
        let offset = index.checked_sub(self.compacted.index + 1)?;
        usize::try_from(offset).ok()
    }

    /// Returns the term at `index`, or `None` before the compaction point or past the end.
    pub(super) fn term(&self, index: u64) -> Option<u64> {
        match self.offset(index) {
            Some(offset) => Some(self.entries.get(offset)?.id.term),
            None => (index == self.compacted.index).then_some(self.compacted.term),
        }
    }

    /// Returns the entry ID at `index`, or `None` before the compaction point or past the end.
    pub(super) fn entry_id(&self, index: u64) -> Option<EntryId> {
        let term = self.term(index)?;
        Some(EntryId { term, index })
    }

    /// Returns the approximate size in bytes of the entry at `index`, or 0 if there is none.
    pub(super) fn entry_size(&self, index: u64) -> usize {
        let entry = self
            .offset(index)
            .and_then(|offset| self.entries.get(offset));
        entry.map_or(0, |entry| entry.size())
    }

    /// Returns the last entry ID whose index and term do not exceed those of `id`. This is the
    /// latest point at which this log can match one that contains `id`.
    pub(super) fn find_conflict(&self, id: EntryId) -> EntryId {
        let max_count = id.index.saturating_sub(self.compacted.index);
        let max_count = usize::try_from(max_count).unwrap_or(usize::MAX);
        let term_count = self
            .entries
            .partition_point(|entry| entry.id.term <= id.term);

        let count = term_count.min(max_count).min(self.entries.len());
        match count.checked_sub(1) {
            Some(offset) => self.entries[offset].id,
            None if self.compacted.term <= id.term && self.compacted.index <= id.index => {
                self.compacted
            }
            None => EntryId {
                index: id.index.min(self.compacted.index.saturating_sub(1)),
                ..id
            },
        }
    }

    /// Returns the entries in `from..=last_index`, limited to `max_size` bytes. The first entry is
    /// included regardless of its size.
    pub(super) fn range(&self, from: u64, last_index: u64, max_size: usize) -> Vec<Arc<Entry<C>>> {
        let Some(offset) = self.offset(from) else {
            return Vec::new();
        };

        let first = offset.min(self.entries.len());
        let mut remaining = max_size;
        let mut count = 0;
        for entry in self.entries.range(first..) {
            let index = entry.id.index;
            let fits = index == from || entry.size() <= remaining;
            if index > last_index || !fits {
                break;
            }

            remaining = remaining.saturating_sub(entry.size());
            count += 1;
        }

        self.entries.range(first..first + count).cloned().collect()
    }

    /// Returns whether the entries after `index` are all present and total at most `max_size`
    /// bytes.
    pub(super) fn is_lag_within(&self, index: u64, max_size: usize) -> bool {
        self.is_range_within(index, self.last_entry_id().index, max_size)
    }

    /// Like [`is_lag_within`](Self::is_lag_within), for the entries up to `last_index`.
    pub(super) fn is_range_within(&self, index: u64, last_index: u64, max_size: usize) -> bool {
        if index < self.compacted.index {
            return false;
        }

        let later = self.last_entry_id().index.saturating_sub(last_index) as usize;
        let count = last_index.saturating_sub(index) as usize;
        let mut total = 0;
        for entry in self.entries.iter().rev().skip(later).take(count) {
            total += entry.size();
            if total > max_size {
                return false;
            }
        }

        true
    }

    /// Returns the highest index after which the entries total at least `size` bytes, or the
    /// compaction point if there is none.
    pub(super) fn last_index_before(&self, size: usize) -> u64 {
        let mut remaining = self.total_size;
        let mut index = self.compacted.index;
        for entry in &self.entries {
            remaining -= entry.size();
            if remaining < size {
                break;
            }
            index += 1;
        }

        index
    }

    /// Appends `entry`. Panics unless it has the next index and its term does not decrease.
    pub(super) fn push(&mut self, entry: Arc<Entry<C>>) {
        let last = self.last_entry_id();
        assert!(
            entry.id.index == last.index + 1 && entry.id.term >= last.term,
            "log must be contiguous: {:?} cannot follow {last:?}",
            entry.id
        );

        if let Payload::Configuration(configuration) = &entry.payload {
            let configuration = Arc::new(configuration.clone());
            self.configurations
                .push_back((entry.id.index, configuration));
        }

        self.total_size += entry.size();
        self.evicted_size += entry.evicted_size();
        self.entries.push_back(entry);
    }

    /// Removes the entries from index `from` onward, and reverts their configuration changes.
    pub(super) fn truncate(&mut self, from: u64) {
        if let Some(offset) = self.offset(from)
            && offset < self.entries.len()
        {
            let removed = self.entries.drain(offset..);
            self.total_size -= removed.map(|entry| entry.size()).sum::<usize>();

            while self.configurations.len() > 1 && self.configuration_index() >= from {
                self.configurations.pop_back();
            }
        }
    }

    /// Discards the entries up to and including `last_index`.
    pub(super) fn compact(&mut self, last_index: u64) {
        if last_index <= self.compacted.index {
            return;
        }
        let Some(compacted) = self.entry_id(last_index) else {
            return;
        };

        let configuration = Arc::clone(self.configuration_at(last_index));
        let removed = self
            .entries
            .drain(..(last_index - self.compacted.index) as usize);
        for entry in removed {
            self.total_size -= entry.size();
            self.evicted_size -= entry.evicted_size();
        }

        self.configurations
            .retain(|(start_index, _)| *start_index > last_index);
        self.configurations.push_front((last_index, configuration));
        self.compacted = compacted;
    }
}
