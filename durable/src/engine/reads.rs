//! The reads that wait for the reader, which combines them into few calls to the store.

use std::ops::Range;

use tokio::sync::oneshot;
use tokio::time::Instant;

use super::Engine;
use crate::shard::feed::Item;
use crate::shard::state::{Ownership, Shard};
use crate::shard::table::Read;
use crate::store::records::successor;
use crate::store::{Page, Scan};
use crate::wire::Refusal;

/// A page that the reader has yet to read.
pub(crate) type PendingPage = oneshot::Receiver<Result<Page, Refusal>>;

/// Where the value of a key is.
pub(crate) enum Lookup {
    /// A write that is not acknowledged yet sets it to this, or deletes it.
    Unwritten(Option<Vec<u8>>),
    Stored(PendingPage),
}

/// Where some items of a feed are.
pub(crate) enum FeedLookup {
    /// These are the first of them, without their events.
    Tail(Vec<Item>),
    /// In the store, once the write with this sequence number is durable.
    Rows { sequence: u64 },
}

impl Engine {
    /// Starts to read a page with all acknowledged writes. `skip` is a [`Scan::skip`], and
    /// `deadline` a [`Read::deadline`].
    pub(crate) fn scan(
        &mut self,
        ownership: Ownership,
        keys: Range<Vec<u8>>,
        limit: usize,
        skip: Option<Vec<u8>>,
        deadline: Option<Instant>,
    ) -> Result<PendingPage, Refusal> {
        let shard = self.shards.owned(ownership)?;
        let scan = Scan {
            shard: ownership.shard,
            keys,
            limit,
            sequence: Some(shard.acknowledged()),
            skip,
        };

        let (reply, page) = oneshot::channel();
        let read = Read {
            scan,
            reply,
            deadline,
        };
        self.shards.add_read(shard.partition(), read);
        Ok(page)
    }

    /// Starts to read the value of `key`, including the writes that are not acknowledged yet.
    pub(crate) fn get(&mut self, ownership: Ownership, key: Vec<u8>) -> Result<Lookup, Refusal> {
        if let Some(value) = self.shards.owned(ownership)?.unwritten(&key) {
            return Ok(Lookup::Unwritten(value.clone()));
        }

        let end = successor(&key);
        self.scan(ownership, key..end, 1, None, None)
            .map(Lookup::Stored)
    }

    /// Returns whether a scan of `keys` could miss a commit, because that is not acknowledged yet.
    pub(crate) fn has_unwritten_in(
        &self,
        ownership: Ownership,
        keys: &Range<Vec<u8>>,
    ) -> Result<bool, Refusal> {
        Ok(self.shards.owned(ownership)?.has_unwritten_in(keys))
    }

    /// Returns where the first of the items at `offsets` is.
    pub(crate) fn find_items(
        &self,
        ownership: Ownership,
        offsets: &Range<u64>,
    ) -> Result<FeedLookup, Refusal> {
        let shard = self.shards.owned(ownership)?;
        let items = shard.tail_items(offsets);
        if items.is_empty() {
            let sequence = shard.feed().rows_sequence;
            return Ok(FeedLookup::Rows { sequence });
        }

        Ok(FeedLookup::Tail(items))
    }

    /// Returns up to `limit` reads for one call to `partition`. The reader must call it again until
    /// it returns none.
    pub(crate) fn take_reads(&mut self, partition: usize, limit: usize) -> Vec<Read> {
        self.shards.take_reads(partition, limit)
    }

    /// Queues a `read` again that the store has not answered.
    pub(crate) fn repeat_read(&mut self, partition: usize, read: Read) {
        self.shards.repeat_read(partition, read);
    }

    /// Notes that `count` reads have got their pages or their errors.
    pub(crate) fn on_reads_answered(&mut self, partition: usize, count: usize) {
        self.shards.finish_reads(partition, count);
    }

    /// Returns the reads that fail after a call with `reads` has failed, which are all that wait.
    ///
    /// If the shards from `first_moved` on have left the partition, only their reads fail. Those
    /// shards are closed, because each later read would again fail those of other shards with it.
    pub(crate) fn on_reads_failed(
        &mut self,
        partition: usize,
        mut reads: Vec<Read>,
        first_moved: Option<u32>,
        refusal: &Refusal,
    ) -> Vec<Read> {
        reads.extend(self.shards.take_reads(partition, usize::MAX));

        if let Some(first) = first_moved
            && reads.iter().any(|read| read.scan.shard >= first)
        {
            for read in reads.extract_if(.., |read| read.scan.shard < first) {
                self.shards.repeat_read(partition, read);
            }

            let has_moved =
                |shard: &Shard| shard.partition() == partition && shard.ownership().shard >= first;
            self.remove_shards(has_moved, refusal.clone());
        }

        reads
    }
}
