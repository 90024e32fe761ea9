//! [`PendingTasks`]: the names and positions of the committed tasks of an active entity.

use smol_str::SmolStr;

use crate::store::records::{Marks, Position, decode, encode_into};

/// The new position of each task that has changed, or `None` if it has ended.
pub(crate) type MovedTasks = Vec<(SmolStr, Option<Position>)>;

/// A map that takes a third of the memory of a B-tree, because a backlog has millions of tasks.
#[derive(Default)]
pub(crate) struct PendingTasks {
    /// The encoded name and position of each task, including the removed ones.
    entries: Vec<u8>,
    /// Where each pending task is in `entries`, in the order of their names.
    offsets: Vec<usize>,
    /// The number of removed tasks in `entries`.
    removed: usize,
}

fn read(entries: &[u8], offset: usize) -> (&str, Position) {
    decode(&entries[offset..]).expect("an entry begins at each offset")
}

impl PendingTasks {
    pub(crate) const fn len(&self) -> usize {
        self.offsets.len()
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.offsets.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, Position)> {
        self.offsets
            .iter()
            .map(|offset| read(&self.entries, *offset))
    }

    pub(crate) fn get(&self, name: &str) -> Option<Position> {
        let index = self.find(name).ok()?;
        let (_, position) = read(&self.entries, self.offsets[index]);
        Some(position)
    }

    pub(crate) fn insert(&mut self, name: &str, position: Position) {
        self.remove(name);
        let (Ok(index) | Err(index)) = self.find(name);
        self.offsets.insert(index, self.entries.len());

        // Enough for any position, so that a first entry takes one allocation.
        self.entries.reserve(name.len() + 32);
        encode_into(&(name, position), &mut self.entries);
    }

    /// Adds a stored task. Of two with the same name, the earlier is from before a deletion.
    pub(super) fn restore(&mut self, name: &str, position: Position) {
        if self.get(name).is_none_or(|other| other.id < position.id) {
            self.insert(name, position);
        }
    }

    /// Removes the tasks that were started before the last deletion. They continue on their own.
    pub(super) fn forget_outlived(&mut self, marks: Marks) {
        let is_outlived = |(_, position): (&str, Position)| marks.has_outlived(position.id);
        if !self.iter().any(is_outlived) {
            return;
        }

        let previous = std::mem::take(self);
        for (name, position) in previous.iter().filter(|task| !is_outlived(*task)) {
            self.insert(name, position);
        }
    }

    /// Removes the task `name` if it is at `position`, and returns whether it was.
    pub(crate) fn take(&mut self, name: &str, position: Position) -> bool {
        let is_pending = self.get(name) == Some(position);
        if is_pending {
            self.remove(name);
        }
        is_pending
    }

    pub(crate) fn apply(&mut self, moved: &MovedTasks) {
        for (name, position) in moved {
            match position {
                Some(position) => self.insert(name, *position),
                None => self.remove(name),
            }
        }

        // A batch that has doubled the map pays for a copy.
        if moved.len() > (self.len() / 2).max(1) {
            self.entries.shrink_to_fit();
            self.offsets.shrink_to_fit();
        }
    }

    fn remove(&mut self, name: &str) {
        let Ok(index) = self.find(name) else {
            return;
        };

        self.offsets.remove(index);
        self.removed += 1;

        // Once most entries are removed ones, a copy of the others frees them.
        if self.removed > self.len() {
            let previous = std::mem::take(self);
            for (name, position) in previous.iter() {
                self.insert(name, position);
            }
        }
    }

    fn find(&self, name: &str) -> Result<usize, usize> {
        self.offsets.binary_search_by_key(&name, |offset| {
            let (name, _) = read(&self.entries, *offset);
            name
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use greenroom_protocols_core::sharding::stable_hash;

    use super::*;

    #[test]
    fn behaves_like_a_map_and_frees_removed_entries() {
        let mut tasks = PendingTasks::default();
        let mut model = BTreeMap::new();

        for step in 0..3_000 {
            let random = stable_hash(&step.to_string());
            let name = SmolStr::from((random % 37).to_string());
            let position = (random % 5 < 3).then(|| Position::from([random, step, u64::MAX]));

            assert_eq!(tasks.get(&name), model.remove(&name));
            model.extend(position.map(|position| (name.clone(), position)));
            tasks.apply(&vec![(name, position)]);
            assert!(
                tasks
                    .iter()
                    .eq(model.iter().map(|(name, at)| (name.as_str(), *at)))
            );
            assert!(tasks.entries.len() <= 2 * 32 * model.len());
        }

        for (name, position) in model {
            assert!(!tasks.take(&name, Position::FIRST));
            assert!(tasks.take(&name, position));
        }
        assert_eq!(tasks.entries.capacity() + tasks.offsets.capacity(), 0);
    }
}
