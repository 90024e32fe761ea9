//! [`BulkRead`] and [`BulkWrite`]: blocking access to all records of a store that no node uses.

use std::collections::BTreeMap;
use std::ops::Range;

use greenroom::Failure;

/// Receives the key and the value of a record.
pub(crate) type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> Result<(), Failure> + 'a;

pub(crate) trait BulkRead {
    /// Returns the number of shards of each entity type.
    fn types(&mut self) -> Result<BTreeMap<String, u32>, Failure>;

    /// Calls `visit` with the records at `keys` in order, the tail with all of its bytes.
    fn scan(
        &mut self,
        entity_type: &str,
        shard: u32,
        keys: &Range<Vec<u8>>,
        visit: &mut Visit<'_>,
    ) -> Result<(), Failure>;
}

pub(crate) trait BulkWrite {
    /// Adds a record whose key is new.
    fn insert(
        &mut self,
        entity_type: &str,
        shard: u32,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), Failure>;

    /// Completes an entity type. The shards with records, which are `written`, get the sequence
    /// number 1 and an owner that any claim replaces.
    fn finish_type(
        &mut self,
        entity_type: &str,
        shard_count: u32,
        written: &[u32],
    ) -> Result<(), Failure>;
}

/// Returns a range with every key. None begins with the byte 0xff.
pub(crate) fn all_keys() -> Range<Vec<u8>> {
    Vec::new()..vec![u8::MAX]
}
