//! The reducer: adds up the shares of the partitions that the hash gives to it.

use std::collections::BTreeSet;

use greenroom::prelude::*;

use crate::words::WordCounts;

/// Into how many partitions the words are split, by hash. Many more than there are reducers, so
/// that consistent hashing gives each reducer about as many.
pub const PARTITIONS: usize = 32;

pub enum ReducerMsg {
    Merge(PartialCount),
    /// Asks for all that was counted; the reducer begins anew.
    Finish(Reply<ReduceOutput>),
}

/// The words of one chunk that belong to one partition.
pub struct PartialCount {
    pub chunk_id: u64,
    pub partition: usize,
    /// The coordinator has an answer for every chunk below this number, so all of their shares were
    /// queued before this one: what still comes of them is a copy.
    pub watermark: u64,
    pub counts: WordCounts,
}

#[derive(Default)]
pub struct ReduceOutput {
    pub counts: WordCounts,
    /// Shares that came again, from another attempt at the same chunk.
    pub duplicates: u64,
}

#[derive(Default)]
pub struct Reducer {
    output: ReduceOutput,
    /// The shares of unsettled chunks that were taken in: no more of them than chunks in flight.
    seen: BTreeSet<(u64, usize)>,
    watermark: u64,
}

impl Reducer {
    /// The key by which the pool finds the reducer of a partition.
    pub fn key(message: &ReducerMsg) -> u64 {
        match message {
            ReducerMsg::Merge(partial) => partial.partition as u64,
            // Asked of each reducer by itself, never through the pool.
            ReducerMsg::Finish(_) => 0,
        }
    }

    fn merge(&mut self, partial: &PartialCount) {
        if partial.watermark > self.watermark {
            self.watermark = partial.watermark;
            self.seen = self.seen.split_off(&(partial.watermark, 0));
        }
        let is_new = partial.chunk_id >= self.watermark
            && self.seen.insert((partial.chunk_id, partial.partition));
        if is_new {
            self.output.counts.merge(&partial.counts);
        } else {
            self.output.duplicates += 1;
        }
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
