//! [`Journal`]: a set whose changes several readers follow, each at its own pace.
//!
//! # Design
//!
//! A reader has a position among the entries, and a list of the removed entries that it has read.
//! So a change costs the same however large the set is, and a reader that stalls holds no more than
//! the set did. It never learns of an entry that came and went in the meantime.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use crate::sync::Mutex;
use crate::watch_channel;

/// The number of an entry. It is never reused, and later entries have higher ones.
pub(crate) type EntryId = u64;

/// A change of a journal.
pub(crate) enum Change<T> {
    Added(EntryId, T),
    Removed(EntryId),
}

/// A set of entries, in the order in which they were added.
///
/// It can be changed under another lock. The caller then [wakes](Self::wake) the readers.
pub(crate) struct Journal<T> {
    state: Mutex<State<T>>,
    changes: watch_channel::Sender<()>,
}

struct State<T> {
    entries: BTreeMap<EntryId, T>,
    last_id: EntryId,
    cursors: BTreeMap<u64, Cursor>,
    last_reader: u64,
}

/// What one reader has yet to read.
#[derive(Default)]
struct Cursor {
    last_read: EntryId,
    removals: VecDeque<Removal>,
}

struct Removal {
    entry: EntryId,
    /// The last entry that was added before this removal.
    after: EntryId,
}

impl<T: Clone> Journal<T> {
    pub(super) fn new() -> Arc<Self> {
        let (changes, _) = watch_channel::channel(());
        Arc::new(Self {
            state: Mutex::new(State {
                entries: BTreeMap::new(),
                last_id: 0,
                cursors: BTreeMap::new(),
                last_reader: 0,
            }),
            changes,
        })
    }

    pub(super) fn add(&self, value: T) -> EntryId {
        let mut state = self.state.lock();
        state.last_id += 1;

        let entry = state.last_id;
        state.entries.insert(entry, value);
        entry
    }

    pub(super) fn remove(&self, entry: EntryId) {
        let state = &mut *self.state.lock();
        state.entries.remove(&entry);

        let after = state.last_id;
        for cursor in state.cursors.values_mut() {
            if cursor.last_read >= entry {
                cursor.removals.push_back(Removal { entry, after });
            }
        }
    }

    pub(super) fn wake(&self) {
        self.changes.replace(());
    }

    #[cfg(feature = "remote")]
    pub(crate) fn get(&self, entry: EntryId) -> Option<T> {
        self.state.lock().entries.get(&entry).cloned()
    }

    /// Returns a reader whose first changes add the current entries.
    pub(crate) fn reader(self: &Arc<Self>) -> Reader<T> {
        let changes = self.changes.subscribe();
        let mut state = self.state.lock();
        state.last_reader += 1;

        let id = state.last_reader;
        state.cursors.insert(id, Cursor::default());
        Reader {
            journal: Arc::clone(self),
            id,
            changes,
        }
    }
}

/// Returns the changes of a journal in the order in which they were made.
pub(crate) struct Reader<T> {
    journal: Arc<Journal<T>>,
    id: u64,
    changes: watch_channel::Receiver<()>,
}

impl<T: Clone> Reader<T> {
    /// Returns the next change, or `None` if the reader has caught up.
    pub(crate) fn try_next(&mut self) -> Option<Change<T>> {
        let state = &mut *self.journal.state.lock();
        let cursor = state.cursors.get_mut(&self.id);
        let cursor = cursor.expect("a cursor lives as long as its reader");

        let unread = (Bound::Excluded(cursor.last_read), Bound::Unbounded);
        let added = state.entries.range(unread).next();
        let is_due = |removal: &mut Removal| added.is_none_or(|(entry, _)| *entry > removal.after);
        if let Some(removal) = cursor.removals.pop_front_if(is_due) {
            return Some(Change::Removed(removal.entry));
        }

        let (entry, value) = added?;
        cursor.last_read = *entry;
        Some(Change::Added(*entry, value.clone()))
    }

    /// Waits for the next change. Cancel safe.
    pub(crate) async fn next(&mut self) -> Change<T> {
        loop {
            // In this order, so that a change in between ends the wait.
            self.changes.get_and_mark_seen();
            if let Some(change) = self.try_next() {
                return change;
            }

            let changed = self.changes.changed().await;
            changed.expect("a reader keeps its journal");
        }
    }
}

impl<T> Drop for Reader<T> {
    fn drop(&mut self) {
        self.journal.state.lock().cursors.remove(&self.id);
    }
}
