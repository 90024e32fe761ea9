//! Reads a fixed set of tables, which `lsm-tree` does only for the current version of a tree.

use std::ops::Bound;

use lsm_tree::merge::{BoxedIterator, Merger};
use lsm_tree::{InternalValue, Slice, Table};

/// A value or a tombstone, or the error that ends an iteration.
pub(super) type Version = lsm_tree::Result<InternalValue>;

pub(super) type Keys = (Bound<Slice>, Bound<Slice>);

/// Returns all versions in `tables` that have one of `keys`: by key, and then the newest first.
pub(super) fn versions<'a>(
    tables: &'a [Table],
    keys: &Keys,
) -> impl Iterator<Item = Version> + use<'a> {
    // Only one table of each ascending series is open at a time.
    let precedes = |first: &Table, second: &Table| {
        first.metadata.key_range.max() < second.metadata.key_range.min()
    };
    let read = |run: &'a [Table]| -> BoxedIterator<'a> {
        let keys = keys.clone();
        Box::new(run.iter().flat_map(move |table| table.range(keys.clone())))
    };

    Merger::new(tables.chunk_by(precedes).map(read).collect())
}

/// Like [`versions`], but returns only the newest version of each key.
pub(super) fn newest<'a>(
    tables: &'a [Table],
    keys: &Keys,
) -> impl Iterator<Item = Version> + use<'a> {
    let mut previous = None;
    versions(tables, keys).filter(move |version| {
        let Ok(version) = version else { return true };
        let key = &version.key.user_key;
        previous.replace(key.clone()).as_ref() != Some(key)
    })
}

pub(super) const fn all_keys() -> Keys {
    (Bound::Unbounded, Bound::Unbounded)
}
