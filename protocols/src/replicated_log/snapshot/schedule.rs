//! [`SnapshotSchedule`]: decides when a replica takes its next snapshot.

use super::store::Loaded;

/// The smallest total size of commands that triggers a snapshot regardless of their number.
const MIN_THRESHOLD_BYTES: u64 = 32 << 20;

/// The same if the snapshot links files. That is cheap, and a start applies these commands again.
const LINKED_THRESHOLD_BYTES: u64 = 12 << 20;

/// The snapshot size up to which the configured number of entries always triggers the next one.
const SMALL_SNAPSHOT_BYTES: u64 = 4 << 20;

/// The number of further snapshot bytes that each entry must pay for. An entry takes up to 512
/// bytes of memory, so the entries of one interval take up to an eighth of the state's size.
const SNAPSHOT_BYTES_PER_ENTRY: u64 = 4 << 10;

/// The most entries for which the size of the state postpones a snapshot, reached at 1 GiB. A state
/// on disk can be larger than the memory, so the log must not keep growing with it.
const MAX_POSTPONED_ENTRIES: u64 = 1 << 18;

/// Counts what was applied since the last snapshot was started.
#[derive(Debug)]
pub(crate) struct SnapshotSchedule {
    /// The configured number of entries between snapshots.
    every: u64,
    /// The size of the latest snapshot without the files that it links, in bytes.
    size: u64,
    is_linked: bool,
    entries: u64,
    bytes: u64,
}

impl SnapshotSchedule {
    pub(crate) const fn new(every: u64, size: u64) -> Self {
        Self {
            every,
            size,
            is_linked: false,
            entries: 0,
            bytes: 0,
        }
    }

    /// Records that the latest snapshot has `length` bytes, of which `cost` are not linked.
    pub(crate) const fn set_size(&mut self, length: u64, cost: u64) {
        self.size = cost;
        self.is_linked = cost < length;
    }

    /// Starts over after a snapshot was loaded. If the journal holds files that the next one
    /// can link, that one is due with the next entry.
    pub(crate) const fn on_loaded(&mut self, loaded: &Loaded) {
        self.set_size(loaded.length, loaded.cost);
        self.reset();
        if loaded.can_link {
            self.expedite();
        }
    }

    /// Makes the next snapshot due.
    pub(crate) const fn expedite(&mut self) {
        // This exceeds any threshold, and leaves room for the commands that are still added.
        self.bytes = u64::MAX / 2;
    }

    pub(crate) fn record_applied(&mut self, command_size: u32) {
        self.entries += 1;
        self.bytes += u64::from(command_size);
    }

    pub(crate) const fn reset(&mut self) {
        self.entries = 0;
        self.bytes = 0;
    }

    /// Returns whether to take a snapshot now. Both thresholds grow with the snapshot, so that a
    /// few commands do not cause a large state to be rewritten.
    pub(crate) fn is_due(&self) -> bool {
        let entries_for_size =
            self.size.saturating_sub(SMALL_SNAPSHOT_BYTES) / SNAPSHOT_BYTES_PER_ENTRY;
        let entry_threshold = self.every.max(entries_for_size.min(MAX_POSTPONED_ENTRIES));

        let min_bytes = if self.is_linked {
            LINKED_THRESHOLD_BYTES
        } else {
            MIN_THRESHOLD_BYTES
        };
        let byte_threshold = (self.size / 2).max(min_bytes);

        self.entries >= entry_threshold || self.bytes >= byte_threshold
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_between_snapshots_are_bounded_for_any_state() {
        let mut schedule = SnapshotSchedule::new(10_000, 60 << 30);
        (1..MAX_POSTPONED_ENTRIES).for_each(|_| schedule.record_applied(100));
        assert!(!schedule.is_due());
        schedule.record_applied(100);
        assert!(schedule.is_due());
    }
}
