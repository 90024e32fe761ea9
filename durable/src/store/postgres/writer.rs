//! [`Writer`]: what a process knows about its shards and writes in one database. It does no I/O.

use std::collections::BTreeMap;

use crate::store::{Owner, Rejection, ShardWrite};

/// The size of a writer's rows at which it merges them. A merge changes each of their shards, so it
/// must be rare, but it holds up the writes, and so must be short.
const MERGE_SIZE: usize = 4 << 20;

/// What a row, and each shard in it, adds to that size besides the appended bytes.
const ROW_SIZE: usize = 256;
const SHARD_SIZE: usize = 64;

/// The row of a shard in `greenroom_shards`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Head {
    pub(super) owner: Owner,
    pub(super) sequence: u64,
    /// Whether this writer has claimed the shard.
    pub(super) is_own: bool,
    /// Whether a write is running or has failed, so that the sequence number may be higher.
    pub(super) is_in_doubt: bool,
}

/// What a transaction must find if no acknowledged one was lost.
#[derive(Debug, Clone, Default)]
pub(super) struct Expected {
    /// The numbers of the acknowledged rows that no acknowledged transaction has found. A database
    /// loses its latest commits, so these stand for all others.
    pub(super) predecessors: Vec<i64>,
    /// The number of the writer's rows, including the merged ones.
    pub(super) count: i64,
}

#[derive(Debug, Default)]
pub(super) struct Writer {
    heads: BTreeMap<String, BTreeMap<u32, Head>>,
    pub(super) expected: Expected,
    last_number: i64,
    unmerged_size: usize,
}

impl Writer {
    pub(super) const fn next_number(&mut self) -> i64 {
        self.last_number += 1;
        self.last_number
    }

    pub(super) fn head(&self, entity_type: &str, shard: u32) -> Option<&Head> {
        self.heads.get(entity_type)?.get(&shard)
    }

    fn head_mut(&mut self, write: &ShardWrite) -> Option<&mut Head> {
        self.heads
            .get_mut(&*write.entity_type)?
            .get_mut(&write.shard)
    }

    pub(super) fn set_head(&mut self, entity_type: String, shard: u32, head: Head) {
        self.heads
            .entry(entity_type)
            .or_default()
            .insert(shard, head);
    }

    /// Returns the head of a shard if it belongs to `owner`.
    pub(super) fn owned(
        &self,
        entity_type: &str,
        shard: u32,
        owner: Owner,
    ) -> Result<&Head, Rejection> {
        match self.head(entity_type, shard) {
            Some(head) if head.is_own && head.owner == owner => Ok(head),
            head => Err(Rejection::Fenced(head.map_or(0, |head| head.owner.epoch))),
        }
    }

    /// Returns the result that `write` has without being sent, or `None` if it is the next one. A
    /// result is valid only if the head has just been read.
    pub(super) fn check(&self, write: &ShardWrite) -> Option<Result<(), Rejection>> {
        match self.owned(&write.entity_type, write.shard, write.owner) {
            Ok(head) if write.sequence <= head.sequence => Some(Ok(())),
            Ok(head) if write.sequence == head.sequence + 1 && !head.is_in_doubt => None,
            Ok(head) => Some(Err(Rejection::Gap(head.sequence))),
            Err(rejection) => Some(Err(rejection)),
        }
    }

    pub(super) const fn is_merge_due(&self) -> bool {
        self.unmerged_size >= MERGE_SIZE
    }

    pub(super) fn begin(&mut self, writes: &[&ShardWrite]) {
        for write in writes {
            if let Some(head) = self.head_mut(write) {
                head.is_in_doubt = true;
            }
        }
    }

    /// Notes that the row `number` with `writes` is durable, and has found what was `expected`.
    pub(super) fn acknowledge(&mut self, number: i64, expected: &Expected, writes: &[&ShardWrite]) {
        let predecessors = &mut self.expected.predecessors;
        predecessors.retain(|row| !expected.predecessors.contains(row));
        predecessors.push(number);
        predecessors.sort_unstable();
        self.expected.count += 1;

        self.unmerged_size += ROW_SIZE;
        for write in writes {
            self.unmerged_size += SHARD_SIZE + write.appended.len();
            if let Some(head) = self.head_mut(write) {
                head.sequence = write.sequence;
                head.is_in_doubt = false;
            }
        }
    }

    /// Notes that all rows but `number` are merged. If the writer `was_fenced` before, it may have
    /// lost any shard.
    pub(super) fn on_merged(&mut self, number: i64, count: i64, was_fenced: bool) {
        let predecessors = vec![number];
        self.expected = Expected {
            predecessors,
            count,
        };
        self.unmerged_size = 0;

        if was_fenced {
            // The sequence numbers stay, because reads report them.
            let heads = self.heads.values_mut().flat_map(BTreeMap::values_mut);
            for head in heads {
                head.is_own = false;
            }
        }
    }
}
