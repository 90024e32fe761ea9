//! The task of a [`HostedType`] that combines the reads of its entities into few requests to the
//! store.

use std::convert::Infallible;
use std::error::Error;
use std::ops::Range;
use std::sync::Arc;

use tokio::sync::oneshot;

use super::state::Ownership;
use crate::durable::runtime::hosted_type::{HostedType, State};
use crate::durable::store::records::successor;
use crate::durable::store::{Page, Rejection, Scan};
use crate::durable::wire::{Refusal, not_owned};
use crate::journal::StorageError;

/// The most scans in one request to the store.
pub(crate) const MAX_SCANS: usize = 256;

pub(super) type Read = (Scan, oneshot::Sender<Result<Page, Refusal>>);

impl HostedType {
    /// Starts to read a page with all acknowledged writes. It has a record, or is complete.
    pub(crate) fn scan(
        &self,
        ownership: Ownership,
        keys: Range<Vec<u8>>,
        limit: usize,
    ) -> impl Future<Output = Result<Page, Refusal>> + use<> {
        self.scan_with_skip(ownership, keys, limit, None)
    }

    /// Like [`scan`](Self::scan), with a [`Scan::skip`].
    pub(crate) fn scan_with_skip(
        &self,
        ownership: Ownership,
        keys: Range<Vec<u8>>,
        limit: usize,
        skip: Option<Vec<u8>>,
    ) -> impl Future<Output = Result<Page, Refusal>> + use<> {
        let page = self.enqueue_scan(&mut self.state.lock(), ownership, keys, limit, skip);
        async move { page?.await.unwrap_or_else(|_| Err(not_owned())) }
    }

    /// Starts to read the value of `key`, including the writes that are not acknowledged yet.
    pub(crate) fn get(
        &self,
        ownership: Ownership,
        key: Vec<u8>,
    ) -> impl Future<Output = Result<Option<Vec<u8>>, Refusal>> + use<> {
        let mut state = self.state.lock();
        let shard = state.shards.owned(ownership).ok();
        let unwritten = shard.and_then(|shard| shard.unwritten(&key).cloned());
        let value = unwritten.ok_or_else(|| {
            let end = successor(&key);
            self.enqueue_scan(&mut state, ownership, key..end, 1, None)
        });
        async move {
            match value {
                Ok(value) => Ok(value),
                Err(page) => {
                    let mut page = page?.await.unwrap_or_else(|_| Err(not_owned()))?;
                    Ok(page.records.pop().map(|(_, value)| value))
                }
            }
        }
    }

    fn enqueue_scan(
        &self,
        state: &mut State,
        ownership: Ownership,
        keys: Range<Vec<u8>>,
        limit: usize,
        skip: Option<Vec<u8>>,
    ) -> Result<oneshot::Receiver<Result<Page, Refusal>>, Refusal> {
        let scan = Scan {
            shard: ownership.shard,
            keys,
            limit,
            sequence: Some(state.shards.owned(ownership)?.acknowledged),
            skip,
        };
        let (sender, receiver) = oneshot::channel();
        let partition = self.partitions().of_shard(ownership.shard);
        state.shards.reads(partition).push_back((scan, sender));
        self.wake.partitions[partition].reader.notify_one();
        Ok(receiver)
    }

    pub(crate) async fn run_reader(self: Arc<Self>, partition: usize) -> Infallible {
        loop {
            let (scans, senders): (Vec<_>, Vec<_>) = {
                let mut state = self.state.lock();
                let reads = state.shards.reads(partition);
                reads.drain(..reads.len().min(MAX_SCANS)).unzip()
            };
            if scans.is_empty() {
                self.wake.partitions[partition].reader.notified().await;
                tokio::task::yield_now().await;
                continue;
            }
            let pages = self.runtime.store().read(&self.name, &scans).await;
            let reads = scans.into_iter().zip(senders);
            match pages {
                Ok(pages) => reads
                    .zip(pages)
                    .for_each(|(read, page)| self.on_page(partition, read, page)),
                Err(error) => self.on_read_failed(partition, reads.collect(), error),
            }
        }
    }

    /// Fails `reads` and those that wait. If shards have moved, only their reads fail, and they are
    /// closed, because each later read would again fail those of other shards with it.
    fn on_read_failed(&self, partition: usize, mut reads: Vec<Read>, error: StorageError) {
        let mut state = self.state.lock();
        let mut waiters = Vec::new();
        reads.extend(state.shards.reads(partition).drain(..));
        if let Some(&Rejection::Moved(first)) = error.source().and_then(|it| it.downcast_ref())
            && reads.iter().any(|(scan, _)| scan.shard >= first)
        {
            let others = reads.extract_if(.., |(scan, _)| scan.shard < first);
            state.shards.reads(partition).extend(others);
            waiters =
                state.remove_shards(|it| it.partition == partition && it.ownership.shard >= first);
            self.wake.partitions[partition].opener.notify_one();
        }
        drop(state);
        let refusal = Refusal::Unavailable(self.describe_error("read", error));
        waiters.into_iter().for_each(|it| it(Err(refusal.clone())));
        for (_, sender) in reads {
            drop(sender.send(Err(refusal.clone())));
        }
    }

    fn on_page(&self, partition: usize, (scan, sender): Read, page: Page) {
        if Some(page.sequence) < scan.sequence {
            let text = self.on_lost_writes("read", scan.shard, Rejection::Gap(page.sequence));
            drop(sender.send(Err(Refusal::Unavailable(text))));
        } else if page.records.is_empty() && page.has_more {
            let mut state = self.state.lock();
            state.shards.reads(partition).push_back((scan, sender));
        } else {
            drop(sender.send(Ok(page)));
        }
    }
}
