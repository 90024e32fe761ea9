//! [`Purge`]: rewrites the tables that hold a value which has been removed or replaced.
//!
//! # Design
//!
//! Such a value is *stale*. Which ones there are follows from the tables alone, so nothing has to
//! be recorded for a removal, and no crash or transfer of a snapshot can lose track of one.
//!
//! `lsm-tree` can merge whole levels, and drop all tables within a range of keys. So a purge first
//! merges the upper levels if they have a stale value. They hold about a tenth of a large tree.
//! Then it goes through the last level, and reads only the tables in whose range an upper level has
//! a key. It replaces one with a stale value by a copy of what is current, one table per step.

use std::mem::take;
use std::ops::Bound;
use std::path::PathBuf;
use std::sync::Arc;

use lsm_tree::compaction::PullDown;
use lsm_tree::{AbstractTree, AnyTree, InternalValue, KeyRange, SeqNo, Slice, Table};
use parking_lot::Mutex;

use super::versions::{Keys, Version, all_keys, newest, versions};

/// The size at which a copy continues in another table. `lsm-tree` would split one of 64 MiB.
const PIECE_SIZE: usize = 16 << 20;

/// The most bytes that a step copies while writes to the tree wait.
const MAX_COPY_SIZE: u64 = 192 << 20;

/// How far the purge of a map is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PurgeStatus {
    Rewriting,
    /// The next step would take the disk too close to its reserve.
    LacksSpace,
    /// The tree has no stale value from before the purge. These files of earlier tables still
    /// exist, because a snapshot, a backup or a read uses them.
    Rewritten(Vec<PathBuf>),
}

/// What a purge needs of its tree.
pub(super) struct Target<'a, T> {
    pub(super) tree: &'a AnyTree,
    /// While it is locked, nothing is written to the tree.
    pub(super) writes: &'a Mutex<T>,
    /// The bytes that a step may add to the disk.
    pub(super) room: u64,
    pub(super) table_size: u64,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Taken,
    LacksSpace,
    Done,
}

/// One pass over a tree. No compaction may run during a step.
#[derive(Default)]
pub(super) struct Purge {
    stage: Stage,
}

#[derive(Default)]
enum Stage {
    #[default]
    UpperLevels,
    /// The keys up to this one, if any, have no stale value from before the purge.
    LastLevel(Option<Slice>),
}

impl Purge {
    pub(super) fn step<T>(&mut self, target: &Target<'_, T>) -> lsm_tree::Result<Step> {
        let Stage::LastLevel(cursor) = &mut self.stage else {
            let step = merge_upper_levels(target)?;
            if step == Step::Taken {
                self.stage = Stage::LastLevel(None);
            }
            return Ok(step);
        };

        // A compaction between two steps can create a table with keys on both sides of the cursor.
        let (_, last_level) = levels(target.tree);
        let ends_later = |table: &&Table| Some(keys_of(table).max()) > cursor.as_ref();
        let remaining = last_level.iter().filter(ends_later);
        let Some(table) = remaining.min_by_key(|table| keys_of(table).min().clone()) else {
            return Ok(Step::Done);
        };

        let keys = keys_of(table);
        let start = match cursor.clone().filter(|cursor| cursor >= keys.min()) {
            Some(cursor) => Bound::Excluded(cursor),
            None => Bound::Included(keys.min().clone()),
        };
        let unchecked = (start, Bound::Included(keys.max().clone()));

        if is_overridden(target.tree, table, &unchecked)? {
            let step = rewrite(target, keys)?;
            if step != Step::Taken {
                return Ok(step);
            }
        }

        *cursor = Some(keys.max().clone());
        Ok(Step::Taken)
    }
}

fn keys_of(table: &Table) -> &KeyRange {
    &table.metadata.key_range
}

fn size_of_tables(tables: &[Table]) -> u64 {
    tables.iter().map(|table| table.metadata.file_size).sum()
}

/// Returns the tables of the upper levels, and those of the last one.
fn levels(tree: &AnyTree) -> (Vec<Table>, Vec<Table>) {
    let version = tree.current_version();
    let mut upper = Vec::new();
    let mut last = Vec::new();
    for level in version.iter_levels() {
        upper.append(&mut last);
        last.extend(level.iter().flat_map(|run| run.iter()).cloned());
    }
    (upper, last)
}

fn has_stale_value(versions: impl Iterator<Item = Version>) -> lsm_tree::Result<bool> {
    let mut previous = None;
    for version in versions {
        let version = version?;
        if previous.as_ref() == Some(&version.key.user_key) && !version.is_tombstone() {
            return Ok(true);
        }
        previous = Some(version.key.user_key);
    }
    Ok(false)
}

/// Merges all levels but the last into one, if they have a stale value.
fn merge_upper_levels<T>(target: &Target<'_, T>) -> lsm_tree::Result<Step> {
    let tree = target.tree;
    let (upper, _) = levels(tree);
    if !has_stale_value(versions(&upper, &all_keys()))? {
        return Ok(Step::Taken);
    }

    // The tables of each merge stay until the next snapshot.
    if size_of_tables(&upper) * 2 > target.room {
        return Ok(Step::LacksSpace);
    }
    drop(upper);

    let is_used: Vec<bool> = {
        let version = tree.current_version();
        version
            .iter_levels()
            .map(|level| !level.is_empty())
            .collect()
    };
    let deepest = is_used.len() as u8 - 2;
    let mut merged: Vec<u8> = (0..deepest)
        .filter(|level| is_used[usize::from(*level)])
        .collect();
    merged.push(deepest);

    for &[from, to] in merged.array_windows() {
        tree.compact(Arc::new(PullDown(from, to)), SeqNo::MAX)?;
    }
    Ok(Step::Taken)
}

/// Returns whether an upper level overrides one of the `keys` of `table`, which is in the last one.
fn is_overridden(tree: &AnyTree, table: &Table, keys: &Keys) -> lsm_tree::Result<bool> {
    let (mut upper, _) = levels(tree);
    upper.retain(|other| keys_of(other).overlaps_with_key_range(keys_of(table)));

    // The table is read only from the first key on that may be overridden.
    let Some(first) = versions(&upper, keys).next().transpose()? else {
        return Ok(false);
    };
    let keys = (Bound::Included(first.key.user_key), keys.1.clone());

    let mut overrides = Lookup::new(newest(&upper, &keys))?;
    for version in table.range(keys.clone()) {
        let version = version?;
        if overrides.find(&version)?.is_some() && !version.is_tombstone() {
            return Ok(true);
        }
        if overrides.next.is_none() {
            break;
        }
    }
    Ok(false)
}

/// Replaces all tables within `keys`, one of which is in the last level, by what is current in
/// them.
fn rewrite<T>(target: &Target<'_, T>, keys: &KeyRange) -> lsm_tree::Result<Step> {
    let tree = target.tree;
    let no_writes = target.writes.lock();

    let overlapping = {
        let version = tree.current_version();
        let overlaps = |table: &&Table| keys_of(table).overlaps_with_key_range(keys);
        version
            .iter_tables()
            .filter(overlaps)
            .cloned()
            .collect::<Vec<_>>()
    };
    let is_within = |table: &Table| keys.contains_range(keys_of(table));
    let (dropped, kept): (Vec<_>, Vec<_>) = overlapping.into_iter().partition(is_within);

    let size = size_of_tables(&dropped);
    if size > MAX_COPY_SIZE {
        // Far more has been written to this range than the last level has of it. Only a merge of
        // everything lets writes continue.
        drop(no_writes);
        if tree.disk_space() > target.room {
            return Ok(Step::LacksSpace);
        }
        tree.major_compact(target.table_size, SeqNo::MAX)?;
        return Ok(Step::Taken);
    }
    if size > target.room {
        return Ok(Step::LacksSpace);
    }

    let range = (
        Bound::Included(keys.min().clone()),
        Bound::Included(keys.max().clone()),
    );
    let mut others = Lookup::new(newest(&kept, &range))?;
    let mut piece = Vec::new();
    let mut piece_size = 0;

    for version in newest(&dropped, &range) {
        let version = version?;
        let is_needed = match others.find(&version)? {
            // Even a tombstone, because it hides a version in a table that stays.
            Some(other) => version.key.seqno > other,
            None => !version.is_tombstone(),
        };

        if is_needed {
            piece_size += version.key.user_key.len() + version.value.len();
            piece.push(version);
        }
        if piece_size >= PIECE_SIZE {
            write_piece(tree, take(&mut piece), keys)?;
            piece_size = 0;
        }
    }

    write_piece(tree, piece, keys)?;
    tree.drop_range(keys.min().clone()..=keys.max().clone())?;
    Ok(Step::Taken)
}

/// Writes `versions` as a table that reaches beyond `keys`, and so is not dropped with them.
fn write_piece(
    tree: &AnyTree,
    versions: Vec<InternalValue>,
    keys: &KeyRange,
) -> lsm_tree::Result<()> {
    if versions.is_empty() {
        return Ok(());
    }

    let beyond = Slice::from([&keys.max()[..], &[0]].concat());
    let value = tree.get(&beyond, SeqNo::MAX)?;
    let changes = versions.into_iter().map(|version| {
        let is_value = !version.is_tombstone();
        (version.key.user_key, is_value.then_some(version.value))
    });

    let mut table = tree.ingestion()?;
    for (key, value) in changes.chain([(beyond, value)]) {
        match value {
            Some(value) => table.write(key, value)?,
            None => table.write_tombstone(key)?,
        }
    }
    table.finish()
}

/// Finds ascending keys in a series of versions.
struct Lookup<I> {
    versions: I,
    next: Option<InternalValue>,
}

impl<I: Iterator<Item = Version>> Lookup<I> {
    fn new(mut versions: I) -> lsm_tree::Result<Self> {
        let next = versions.next().transpose()?;
        Ok(Self { versions, next })
    }

    /// Returns the sequence number of the version that has the key of `wanted`.
    fn find(&mut self, wanted: &InternalValue) -> lsm_tree::Result<Option<SeqNo>> {
        let key = &wanted.key.user_key;
        while self
            .next
            .as_ref()
            .is_some_and(|next| next.key.user_key < *key)
        {
            self.next = self.versions.next().transpose()?;
        }

        let found = self.next.as_ref().filter(|next| next.key.user_key == *key);
        Ok(found.map(|found| found.key.seqno))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use greenroom_support::effort;
    use lsm_tree::compaction::{Leveled, MoveDown};
    use lsm_tree::{Config, Guard};
    use rand_chacha::ChaCha8Rng;
    use rand_core::{Rng, SeedableRng};

    use super::*;

    const TABLE_SIZE: u64 = 20 << 10;

    /// A tree, and the entries that it must have. Each value is written once.
    struct Rig {
        tree: AnyTree,
        model: BTreeMap<[u8; 4], Vec<u8>>,
        rng: ChaCha8Rng,
        _directory: tempfile::TempDir,
    }

    impl Rig {
        /// Returns a tree with 1,000 entries in about ten tables of the last level.
        fn new(seed: u64) -> Self {
            let directory = tempfile::tempdir().unwrap();
            let config = Config::new(directory.path(), Default::default(), Default::default());
            let mut rig = Self {
                tree: config.open().unwrap(),
                model: BTreeMap::new(),
                rng: ChaCha8Rng::seed_from_u64(seed),
                _directory: directory,
            };

            rig.write(0..1_000, 0);
            rig.tree.major_compact(TABLE_SIZE, SeqNo::MAX).unwrap();
            rig
        }

        /// Writes one table, which removes `percent` of `keys` and sets the others.
        fn write(&mut self, keys: impl Iterator<Item = u32>, percent: u32) {
            let mut table = self.tree.ingestion().unwrap();
            for key in keys.map(u32::to_be_bytes) {
                if self.rng.next_u32() % 100 < percent {
                    table.write_tombstone(key).unwrap();
                    self.model.remove(&key);
                } else {
                    let value = self.rng.next_u64().to_be_bytes().repeat(25);
                    table.write(key, &value[..]).unwrap();
                    self.model.insert(key, value);
                }
            }
            table.finish().unwrap();
        }

        fn write_randomly(&mut self) {
            let first = self.rng.next_u32() % 1_000;
            let step = [1, 1, 60][self.rng.next_u32() as usize % 3];
            self.write((first..).step_by(step).take(15), 50);
        }

        fn step(&self, purge: &mut Purge, room: u64) -> Step {
            let target = Target {
                tree: &self.tree,
                writes: &Mutex::new(()),
                room,
                table_size: TABLE_SIZE,
            };
            let step = purge.step(&target).unwrap();

            let entries = self.tree.iter(SeqNo::MAX, None);
            let entries = entries.map(|entry| entry.into_inner().unwrap());
            let expected = self.model.iter();
            assert!(entries.eq(expected.map(|(key, value)| (key[..].into(), value[..].into()))));
            step
        }

        fn stored_values(&self) -> BTreeSet<Vec<u8>> {
            let tables = <[_; 2]>::from(levels(&self.tree)).concat();
            let stored = versions(&tables, &all_keys()).map(Result::unwrap);
            let values = stored.filter(|version| !version.is_tombstone());
            values.map(|version| version.value.to_vec()).collect()
        }

        fn table_ids(&self) -> BTreeSet<u64> {
            self.tree
                .current_version()
                .iter_tables()
                .map(Table::id)
                .collect()
        }
    }

    #[test]
    fn purge_removes_all_stale_values_and_changes_no_entry() {
        for seed in effort::seeds(0..8) {
            let mut rig = Rig::new(seed);
            rig.write((0..1_000).step_by(170), 20);
            let move_down = Arc::new(MoveDown(0, 4 + (seed % 2) as u8));
            rig.tree.compact(move_down, SeqNo::MAX).unwrap();
            for _ in 0..seed % 8 {
                rig.write_randomly();
            }

            let live = rig.model.values().cloned().collect();
            let stale = &rig.stored_values() - &live;
            assert!(!stale.is_empty(), "seed {seed}");

            let mut purge = Purge::default();
            while rig.step(&mut purge, u64::MAX) == Step::Taken {
                if seed % 3 == 0 {
                    rig.write_randomly();
                    let strategy = Leveled::default().with_table_target_size(TABLE_SIZE);
                    rig.tree.compact(Arc::new(strategy), SeqNo::MAX).unwrap();
                }
            }
            assert!(rig.stored_values().is_disjoint(&stale), "seed {seed}");
        }
    }

    #[test]
    fn purge_rewrites_only_tables_with_a_stale_value_and_waits_for_room() {
        let mut rig = Rig::new(0);
        rig.write([500].into_iter(), 100);
        rig.write([2_000].into_iter(), 0);
        let before = rig.table_ids();
        assert!(before.len() > 8);

        let mut purge = Purge::default();
        while rig.step(&mut purge, 0) == Step::Taken {}
        assert_eq!(rig.step(&mut purge, 0), Step::LacksSpace);
        assert_eq!(rig.table_ids(), before);

        while rig.step(&mut purge, u64::MAX) == Step::Taken {}
        let after = rig.table_ids();
        assert_eq!((&before - &after).len(), 2, "the tombstone and its value");
        assert_eq!(rig.stored_values().len(), rig.model.len());

        let mut again = Purge::default();
        while rig.step(&mut again, u64::MAX) == Step::Taken {}
        assert_eq!(rig.table_ids(), after);
    }
}
