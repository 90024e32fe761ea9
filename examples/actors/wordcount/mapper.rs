//! The mapper: counts the words of one chunk and shuffles them to the reducers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use greenroom::prelude::*;

use crate::input::Chunk;
use crate::reducer::{PARTITIONS, PartialCount, ReducerMsg};
use crate::words::{WordCounts, for_each_word};

pub enum MapperMsg {
    Map(MapTask, Reply<MapStats>),
}

/// A chunk to count.
pub struct MapTask {
    pub chunk: Chunk,
    /// All chunks below this number are done with; see [`PartialCount::settled`].
    pub watermark: u64,
}

/// What a mapper has done.
pub struct MapStats {
    pub words: u64,
    /// Pieces that were cut from runs too long to be words.
    pub splits: u64,
}

/// Makes every n-th attempt of all mappers together panic, in the middle of its shuffle.
#[derive(Default)]
pub struct FaultInjector {
    pub fail_every: Option<u64>,
    pub attempts: AtomicU64,
}

impl FaultInjector {
    /// How the panics begin, so that they can be told from others.
    pub const PANIC_PREFIX: &str = "sabotage";

    fn should_fail(&self) -> bool {
        let attempt = self.attempts.fetch_add(1, Ordering::Relaxed) + 1;
        self.fail_every
            .is_some_and(|every| attempt.is_multiple_of(every))
    }
}

pub struct Mapper {
    reducers: Pool<ReducerMsg>,
    injector: Arc<FaultInjector>,
    text: Vec<u8>,
}

impl Mapper {
    pub fn new(reducers: Pool<ReducerMsg>, injector: Arc<FaultInjector>) -> Self {
        let text = Vec::new();
        Self {
            reducers,
            injector,
            text,
        }
    }

    /// Counts into one tally for each partition, so that a word seen a thousand times in the chunk
    /// is sent once.
    fn count(&mut self, chunk: &Chunk) -> (Vec<WordCounts>, MapStats) {
        self.text.clear();
        self.text.extend_from_slice(&chunk.text);
        self.text.make_ascii_lowercase();
        let mut partitions = vec![WordCounts::default(); PARTITIONS];
        let mut words = 0;
        let splits = for_each_word(&self.text, |word| {
            let hash = WordCounts::hash(word);
            // Neither the lowest nor the highest bits: the tables use those.
            let partition = (hash >> 32) as usize % PARTITIONS;
            partitions[partition].add(hash, word, 1);
            words += 1;
        });
        (partitions, MapStats { words, splits })
    }
}

impl Actor for Mapper {
    type Msg = MapperMsg;

    async fn handle(&mut self, message: MapperMsg, _ctx: &mut Context<Self>) -> ActorResult {
        let MapperMsg::Map(
            MapTask {
                chunk,
                watermark: settled,
            },
            reply,
        ) = message;
        let should_fail = self.injector.should_fail();
        let (partitions, stats) = self.count(&chunk);
        for (partition, counts) in partitions.into_iter().enumerate() {
            if should_fail && partition == PARTITIONS / 2 {
                panic!("{} of chunk {}", FaultInjector::PANIC_PREFIX, chunk.id);
            }
            let partial = PartialCount {
                chunk_id: chunk.id,
                partition,
                watermark: settled,
                counts,
            };
            // Waits while the reducer's mailbox is full: reducers slow mappers down, those slow the
            // coordinator down, and that the reader.
            self.reducers.tell(ReducerMsg::Merge(partial)).await?;
        }
        reply.send(stats);
        Ok(())
    }
}
