//! [`EtcdLogStore`]: the entries and the snapshot of one log in etcd.
//!
//! # Design
//!
//! etcd cannot generate keys. If each append were a compare-and-swap on the next index, a busy node
//! would starve one that is further from etcd. Instead, entries are ordered by their revisions, and
//! each append also writes the key `head`, whose version is therefore the last index.
//!
//! An entry's key starts with the last index that its writer had applied, and the append requires
//! that the entry's own index is at most [`WINDOW`] above that. This keeps the keys nearly sorted,
//! so a read scans a short range of them and old entries can be deleted as a range.
//!
//! A snapshot is written in chunks, and takes effect when the key `snapshot` names it. The key
//! `upload` fences an earlier writer.

use std::sync::Arc;

use bytes::Bytes;
use etcd_client::CompareOp::{Equal, Greater, Less};
use etcd_client::{
    Compare, DeleteOptions, GetOptions, KeyValue, SortOrder, SortTarget, Txn, TxnOp,
};
use futures::future::BoxFuture;
use greenroom::System;
use greenroom_protocols::replicated_log::external::{LogStore, Page, Position, StoreError};

use super::client::{Client, Response, TIMEOUT};
use super::settings::Joined;

/// How many entries other nodes can append during one round trip without forcing a retry.
const WINDOW: u64 = 64;

/// The size of a snapshot chunk. etcd accepts requests of up to 1.5 MiB.
const CHUNK_SIZE: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct EtcdLogStore {
    pub(super) system: System,
    pub(super) client: Arc<Client>,
    pub(super) joined: Joined,
    pub(super) name: String,
}

/// The value and the revision of the key `snapshot`. All are 0 if it is missing.
#[derive(Default)]
struct Manifest {
    index: u64,
    trimmed_index: u64,
    chunks: u64,
    revision: i64,
}

impl EtcdLogStore {
    fn key(&self, name: &str) -> String {
        self.client.key(format_args!("logs/{}/{name}", self.name))
    }

    /// Returns the start of the keys of `kind` with `index`, which sort by the index.
    fn indexed(&self, kind: &str, index: u64) -> String {
        self.key(&format!("{kind}/{index:020}/"))
    }

    fn chunk(&self, index: u64, number: u64) -> String {
        format!("{}{number}", self.indexed("chunks", index))
    }

    fn delete(&self, kind: &str, start: u64, end: u64) -> TxnOp {
        let range = DeleteOptions::new().with_range(self.indexed(kind, end));
        TxnOp::delete(self.indexed(kind, start), Some(range))
    }

    fn manifest(&self, stored: Option<KeyValue>) -> Result<Manifest, StoreError> {
        let Some(stored) = stored else {
            return Ok(Manifest::default());
        };

        let fields = stored.value_str().unwrap_or_default().split(' ');
        match fields.map(str::parse).collect::<Vec<_>>()[..] {
            [Ok(index), Ok(trimmed_index), Ok(chunks)] if trimmed_index < index => Ok(Manifest {
                index,
                trimmed_index,
                chunks,
                revision: stored.mod_revision(),
            }),
            _ => Err(self.damaged()),
        }
    }

    fn damaged(&self) -> StoreError {
        StoreError::DataLost(format!("the snapshot of log {:?} is damaged", self.name))
    }

    async fn read_manifest(&self) -> Result<Manifest, StoreError> {
        let txn = Txn::new().and_then([TxnOp::get(self.key("snapshot"), None)]);
        let mut response = self.client.txn(TIMEOUT, txn).await?;
        self.manifest(response.next_key())
    }

    fn read_page(&self, from: Position) -> Vec<TxnOp> {
        let first = from.index.max(1);
        let entries = GetOptions::new()
            .with_range(self.indexed("entries", first + Page::LEN))
            .with_min_mod_revision(from.revision.cast_signed())
            .with_sort(SortTarget::Mod, SortOrder::Ascend)
            .with_limit(Page::LEN.cast_signed());

        let start = self.indexed("entries", first.saturating_sub(WINDOW));
        vec![
            Joined::get(&self.client),
            TxnOp::get(self.key("head"), None),
            TxnOp::get(self.key("snapshot"), None),
            TxnOp::get(start, Some(entries)),
        ]
    }

    fn append(&self, from: Position, entry: Bytes) -> Txn {
        let head = self.key("head");
        let known = from.index.cast_signed();
        let prefix = self.indexed("entries", from.index);
        let key = format!("{prefix}{:016x}", self.system.random());
        let conditions = [
            self.joined.is_current(&self.client),
            Compare::version(&*head, Greater, known - 1),
            Compare::version(&*head, Less, known + WINDOW.cast_signed()),
            Compare::version(&*key, Equal, 0),
        ];

        let mut operations = vec![TxnOp::put(key, entry, None), TxnOp::put(head, "", None)];
        operations.extend(self.read_page(from));
        Txn::new()
            .when(conditions)
            .and_then(operations)
            .or_else(self.read_page(from))
    }

    /// Runs `operations` if `key` is still at `revision`.
    async fn write_if(
        &self,
        key: &str,
        revision: i64,
        operations: Vec<TxnOp>,
    ) -> Result<Response, StoreError> {
        let conditions = [
            self.joined.is_current(&self.client),
            Compare::mod_revision(self.key(key), Equal, revision),
        ];
        let txn = Txn::new().when(conditions).and_then(operations);

        let response = self.client.txn(TIMEOUT, txn).await?;
        if !response.succeeded {
            let reason = "another node is writing a snapshot";
            return Err(StoreError::Unavailable(reason.to_owned()));
        }

        Ok(response)
    }
}

impl LogStore for EtcdLogStore {
    fn sync(
        &self,
        from: Position,
        entry: Option<Bytes>,
    ) -> BoxFuture<'_, Result<Page, StoreError>> {
        Box::pin(async move {
            let is_append = entry.is_some();
            let txn = match entry {
                Some(entry) => self.append(from, entry),
                None => Txn::new().and_then(self.read_page(from)),
            };
            let mut response = self.client.txn(TIMEOUT, txn).await?;
            self.joined.check(&self.client, response.next_key())?;

            let head = response.next_key();
            let last_index = head.map_or(0, |head| head.version().cast_unsigned());
            let manifest = self.manifest(response.next_key())?;
            let entries = response.next_range().into_iter().map(|entry| {
                let revision = entry.mod_revision().cast_unsigned();
                let (_, value) = entry.into_key_value();
                (revision, value.into())
            });

            Ok(Page {
                appended_index: (is_append && response.succeeded).then_some(last_index),
                last_index,
                snapshot_index: manifest.index,
                trimmed_index: manifest.trimmed_index,
                entries: entries.collect(),
            })
        })
    }

    fn read_snapshot(&self) -> BoxFuture<'_, Result<Bytes, StoreError>> {
        Box::pin(async move {
            let manifest = self.read_manifest().await?;
            let mut snapshot = Vec::new();
            for number in 0..manifest.chunks {
                let keys = [self.key("snapshot"), self.chunk(manifest.index, number)];
                let txn = Txn::new().and_then(keys.map(|key| TxnOp::get(key, None)));
                let mut response = self.client.txn(TIMEOUT, txn).await?;
                if self.manifest(response.next_key())?.revision != manifest.revision {
                    let reason = "the snapshot was replaced while it was read";
                    return Err(StoreError::Unavailable(reason.to_owned()));
                }

                let chunk = response.next_key().ok_or_else(|| self.damaged())?;
                snapshot.extend_from_slice(chunk.value());
            }

            Ok(snapshot.into())
        })
    }

    fn write_snapshot(&self, index: u64, snapshot: Bytes) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let previous = self.read_manifest().await?;
            if previous.index >= index {
                return Ok(());
            }

            let begin = vec![
                TxnOp::put(self.key("upload"), "", None),
                // The chunks of uploads that did not finish.
                self.delete("chunks", previous.index + 1, u64::MAX),
            ];
            let begun = self.write_if("snapshot", previous.revision, begin).await?;

            let mut chunks = 0;
            for chunk in snapshot.chunks(CHUNK_SIZE) {
                let put = TxnOp::put(self.chunk(index, chunks), chunk, None);
                self.write_if("upload", begun.revision, vec![put]).await?;
                chunks += 1;
            }

            let manifest = format!("{index} {} {chunks}", previous.index);
            let commit = vec![
                TxnOp::put(self.key("snapshot"), manifest, None),
                self.delete("chunks", 0, index),
                self.delete("entries", 0, (previous.index + 1).saturating_sub(WINDOW)),
            ];
            self.write_if("upload", begun.revision, commit).await?;

            Ok(())
        })
    }
}
