//! Reads from the shards of any entity type, whichever node owns them.

use std::collections::{BTreeMap, VecDeque};

use futures::future::try_join_all;

use super::node::NodeContext;
use crate::error::CommandError;
use crate::store::records::successor;
use crate::store::{Page, Scan};

/// The most scans in one call to the store.
pub(crate) const MAX_SCANS: usize = 256;

impl NodeContext {
    /// Reads from the store, including all acknowledged writes.
    pub(crate) async fn read(&self, name: &str, scans: &[Scan]) -> Result<Vec<Page>, CommandError> {
        // Each partition gets a call of its own.
        let mut by_partition = BTreeMap::<_, (Vec<usize>, Vec<Scan>)>::new();
        for (index, scan) in scans.iter().enumerate() {
            let partition = self.partitions.of_shard(scan.shard);
            let (indexes, batch) = by_partition.entry(partition).or_default();
            indexes.push(index);
            batch.push(scan.clone());
        }
        let (indexes, batches): (Vec<_>, Vec<_>) = by_partition.into_values().unzip();

        let calls: Vec<_> = batches
            .iter()
            .map(|batch| self.store.read(name, batch))
            .collect();
        let pages = try_join_all(calls).await;
        let pages = pages.map_err(|error| CommandError::Unavailable(error.to_string()))?;

        // The caller expects the pages in the order of `scans`.
        let indexes = indexes.into_iter().flatten();
        let pages: BTreeMap<_, _> = indexes.zip(pages.into_iter().flatten()).collect();
        Ok(pages.into_values().collect())
    }

    /// Returns the value of `key` in `shard`.
    pub(crate) async fn read_one(
        &self,
        name: &str,
        shard: u32,
        key: Vec<u8>,
    ) -> Result<Option<Vec<u8>>, CommandError> {
        let scan = Scan::of_key(shard, key);
        let mut page = self.read(name, &[scan]).await?.pop().unwrap_or_default();
        Ok(page.records.pop().map(|(_, value)| value))
    }

    /// Returns the records of each of `scans`, until it is complete or has at least `limit`.
    pub(crate) async fn read_all(
        &self,
        name: &str,
        scans: Vec<Scan>,
        limit: usize,
    ) -> Result<Vec<Vec<(Vec<u8>, Vec<u8>)>>, CommandError> {
        let mut records = vec![Vec::new(); scans.len()];
        let mut open: VecDeque<_> = scans.into_iter().enumerate().collect();

        while !open.is_empty() {
            let (indexes, scans): (Vec<_>, Vec<_>) =
                open.drain(..open.len().min(MAX_SCANS)).unzip();
            let pages = self.read(name, &scans).await?;

            for ((index, mut scan), page) in indexes.into_iter().zip(scans).zip(pages) {
                if let Some((last, _)) = page.records.last() {
                    scan.keys.start = successor(last);
                }
                records[index].extend(page.records);

                if page.has_more && records[index].len() < limit {
                    open.push_back((index, scan));
                }
            }
        }

        Ok(records)
    }
}
