//! [`Reclamation`]: frees the space of removed entries in a tree that is too large to be rewritten
//! at once.
//!
//! # Design
//!
//! Leveled compaction moves tombstones down only as new data arrives, and a full disk takes none.
//! `lsm-tree` cannot compact a range of keys, and its strategies cannot be implemented outside of
//! it. So each step writes the entries of one table in the last level that are still current to a
//! new table, and drops the old one.

use std::collections::BTreeMap;

use lsm_tree::{AbstractTree, AnyTree, KeyRange, SeqNo, Slice, Table};

/// A table is rewritten if at least one of this many of its bytes is obsolete.
const GARBAGE_RATIO: usize = 32;

/// The most bytes that a step holds in memory and writes.
pub(super) const MAX_STEP_SIZE: usize = 48 << 20;

/// One pass over the last level of a tree.
#[derive(Default)]
pub(super) struct Reclamation {
    /// The last key of the previous step.
    cursor: Option<Slice>,
}

impl Reclamation {
    /// Rewrites the next table if that frees space. Returns `false` at the end. Nothing else may
    /// change the tree meanwhile.
    pub(super) fn step(&mut self, tree: &AnyTree) -> lsm_tree::Result<bool> {
        let Some(table) = self.next_table(tree) else {
            return Ok(false);
        };
        let keys = &table.metadata.key_range;
        self.cursor = Some(keys.max().clone());

        // `drop_range` drops these, and not only `table`.
        let dropped = tables_within(tree, keys);
        let Some(entries) = replacement(tree, &table, &dropped)? else {
            return Ok(true);
        };

        let mut ingestion = tree.ingestion()?;
        for (key, value) in entries {
            match value {
                Some(value) => ingestion.write(key, value)?,
                None => ingestion.write_tombstone(key)?,
            }
        }
        ingestion.finish()?;

        // The entries would be lost if a new table were among those to drop.
        if sorted_ids(&dropped) == sorted_ids(&tables_within(tree, keys)) {
            tree.drop_range(keys.min().clone()..=keys.max().clone())?;
        }
        Ok(true)
    }

    /// Returns the first table after the cursor from which a tombstone may remove something.
    fn next_table(&self, tree: &AnyTree) -> Option<Table> {
        let version = tree.current_version();
        let removals = version
            .iter_tables()
            .filter(|table| table.tombstone_count() > 0);
        let removals: Vec<_> = removals.map(|table| &table.metadata.key_range).collect();

        let last_level = version.iter_levels().last()?;
        let tables = last_level.iter().flat_map(|run| run.iter());
        let tables = tables.filter(|table| {
            let keys = &table.metadata.key_range;
            let is_after_cursor = Some(keys.min()) > self.cursor.as_ref();
            is_after_cursor
                && removals
                    .iter()
                    .any(|removal| removal.overlaps_with_key_range(keys))
        });
        tables
            .min_by_key(|table| table.metadata.key_range.min())
            .cloned()
    }
}

fn sorted_ids(tables: &[Table]) -> Vec<u64> {
    let mut ids: Vec<_> = tables.iter().map(Table::id).collect();
    ids.sort_unstable();
    ids
}

fn tables_within(tree: &AnyTree, keys: &KeyRange) -> Vec<Table> {
    let version = tree.current_version();
    let is_within = |table: &&Table| keys.contains_range(&table.metadata.key_range);
    version.iter_tables().filter(is_within).cloned().collect()
}

/// Returns the entries that must be written before the tables in `dropped` can go, or `None` if
/// that is not worth it. `oldest` is the one in the last level.
fn replacement(
    tree: &AnyTree,
    oldest: &Table,
    dropped: &[Table],
) -> lsm_tree::Result<Option<BTreeMap<Slice, Option<Slice>>>> {
    let mut entries = BTreeMap::new();
    let mut size = 0;
    let mut total = 0;
    let mut garbage = 0;

    for table in dropped {
        let is_oldest = table.id() == oldest.id();
        for stored in table.iter() {
            let stored = stored?;
            let key = stored.key.user_key;
            let value = tree.get(&key, SeqNo::MAX)?;
            let stored_size = key.len() + stored.value.len();
            total += stored_size;

            // A newer table's tombstone may hide an entry of a table that stays.
            if value.is_none() && is_oldest {
                garbage += stored_size;
                continue;
            }

            size += key.len() + value.as_ref().map_or(0, |value| value.len());
            if size > MAX_STEP_SIZE {
                return Ok(None);
            }
            entries.insert(key, value);
        }
    }

    // This key makes the new table reach beyond the range that is dropped.
    let next = Slice::from([&oldest.metadata.key_range.max()[..], &[0]].concat());
    entries.insert(next.clone(), tree.get(&next, SeqNo::MAX)?);

    let is_worthwhile = garbage * GARBAGE_RATIO >= total;
    Ok(is_worthwhile.then_some(entries))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use greenroom_support::effort;
    use lsm_tree::compaction::{Leveled, MoveDown};
    use lsm_tree::{Config, Guard};
    use rand_chacha::ChaCha8Rng;
    use rand_core::{Rng, SeedableRng};

    use super::*;

    type Model = BTreeMap<[u8; 4], Vec<u8>>;

    /// Writes one table, which removes `percent` of its keys and sets the others.
    fn write(tree: &AnyTree, model: &mut Model, keys: Vec<u32>, percent: u32, rng: &mut impl Rng) {
        let mut table = tree.ingestion().unwrap();
        for key in keys.into_iter().map(u32::to_be_bytes) {
            if rng.next_u32() % 100 < percent {
                table.write_tombstone(key).unwrap();
                model.remove(&key);
            } else {
                let value = rng.next_u32().to_be_bytes().repeat(250);
                table.write(key, &value[..]).unwrap();
                model.insert(key, value);
            }
        }
        table.finish().unwrap();
    }

    #[test]
    fn pass_frees_removed_entries_and_changes_none() {
        for seed in effort::seeds(0..6) {
            let directory = tempfile::tempdir().unwrap();
            let config = Config::new(directory.path(), Default::default(), Default::default());
            let tree = config.open().unwrap();
            let mut model = Model::new();
            let rng = &mut ChaCha8Rng::seed_from_u64(seed);

            write(&tree, &mut model, (0..2_000).collect(), 0, rng);
            tree.major_compact(100 << 10, SeqNo::MAX).unwrap();

            // Values that the short tables below remove, in a table that no step drops.
            write(&tree, &mut model, (0..2_000).step_by(9).collect(), 0, rng);
            tree.compact(Arc::new(MoveDown(0, 5)), SeqNo::MAX).unwrap();

            let wide = (0..2_000).filter(|key| key % 9 != 0).collect::<Vec<_>>();
            write(
                &tree,
                &mut model,
                wide.into_iter().step_by(2).collect(),
                100,
                rng,
            );
            for _ in 0..12 {
                let first = rng.next_u32() % 1_980;
                write(&tree, &mut model, (first..first + 20).collect(), 70, rng);
            }

            let before = tree.disk_space();
            let mut pass = Reclamation::default();
            while pass.step(&tree).unwrap() {
                if seed % 2 == 0 {
                    let strategy = Leveled::default().with_table_target_size(100 << 10);
                    tree.compact(Arc::new(strategy), SeqNo::MAX).unwrap();
                }

                let entries = tree
                    .iter(SeqNo::MAX, None)
                    .map(|entry| entry.into_inner().unwrap());
                let expected = model
                    .iter()
                    .map(|(key, value)| (key[..].into(), value[..].into()));
                assert!(entries.eq(expected), "seed {seed}");
            }

            assert!(tree.disk_space() < before * 7 / 10, "seed {seed}");
        }
    }
}
