//! The reducer: merges the partial counts of the partitions that are routed to it.

use std::collections::BTreeSet;

use greenroom::prelude::*;

use crate::words::WordCounts;

/// The number of hash partitions. It is much larger than the number of reducers, so that consistent
/// hashing distributes the partitions evenly.
pub const PARTITIONS: usize = 32;

pub enum ReducerMsg {
    Merge(PartialCount),
    /// Replies with the accumulated counts and resets the reducer.
    Finish(Reply<ReduceOutput>),
}

/// The word counts of one chunk for one partition.
pub struct PartialCount {
    pub chunk_id: u64,
    pub partition: usize,
    /// Every chunk with a lower id has been acknowledged to the coordinator, so its partial counts
    /// were queued before this one. Any that arrive later are duplicates.
    pub watermark: u64,
    pub counts: WordCounts,
}

#[derive(Default)]
pub struct ReduceOutput {
    pub counts: WordCounts,
    /// The number of partial counts that were received again from another attempt at a chunk.
    pub duplicates: u64,
}

#[derive(Default)]
pub struct Reducer {
    output: ReduceOutput,
    /// The `(chunk_id, partition)` pairs merged at or above `watermark`. The watermark limits this
    /// set to recent chunks.
    seen: BTreeSet<(u64, usize)>,
    watermark: u64,
}

impl Reducer {
    /// Returns the routing key, which is the partition of the message.
    pub fn key(message: &ReducerMsg) -> u64 {
        match message {
            ReducerMsg::Merge(partial) => partial.partition as u64,
            // `Finish` is sent directly to each reducer, so its key is never used.
            ReducerMsg::Finish(_) => 0,
        }
    }

    fn merge(&mut self, partial: &PartialCount) {
        if partial.watermark > self.watermark {
            self.watermark = partial.watermark;
            self.seen = self.seen.split_off(&(partial.watermark, 0));
        }

        let key = (partial.chunk_id, partial.partition);
        if partial.chunk_id < self.watermark || self.seen.contains(&key) {
            self.output.duplicates += 1;
            return;
        }

        self.seen.insert(key);
        self.output.counts.merge(&partial.counts);
    }
}

impl Actor for Reducer {
    type Msg = ReducerMsg;

    async fn handle(&mut self, message: ReducerMsg, _ctx: &mut Context<Self>) -> ActorResult {
        match message {
            ReducerMsg::Merge(partial) => self.merge(&partial),
            ReducerMsg::Finish(reply) => reply.send(std::mem::take(self).output),
        }
        Ok(())
    }
}
