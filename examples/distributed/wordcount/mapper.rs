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
    /// All chunks with a lower id are complete; see [`PartialCount::watermark`].
    pub watermark: u64,
}

/// Statistics about one mapped chunk.
pub struct MapStats {
    pub words: u64,
    /// The number of pieces that were split from overlong tokens.
    pub splits: u64,
}

/// A counter, shared by all mappers, that makes every nth attempt panic halfway through its
/// shuffle.
#[derive(Default)]
pub struct FaultInjector {
    pub fail_every: Option<u64>,
    pub attempts: AtomicU64,
}

impl FaultInjector {
    /// The message prefix that distinguishes injected panics from real ones.
    pub const PANIC_PREFIX: &str = "injected failure";

    /// Counts an attempt, and returns whether it should fail.
    fn should_fail(&self) -> bool {
        let attempt = self.attempts.fetch_add(1, Ordering::Relaxed) + 1;
        self.fail_every
            .is_some_and(|every| attempt.is_multiple_of(every))
    }
}

pub struct Mapper {
    reducers: Pool<ReducerMsg>,
    injector: Arc<FaultInjector>,
    /// A buffer for the lower-case copy of a chunk, reused between chunks.
    text: Vec<u8>,
}

impl Mapper {
    pub fn new(reducers: Pool<ReducerMsg>, injector: Arc<FaultInjector>) -> Self {
        Self {
            reducers,
            injector,
            text: Vec::new(),
        }
    }

    /// Counts the words of `chunk` per partition. This acts as a combiner: each distinct word is
    /// sent to its reducer only once per chunk.
    fn count(&mut self, chunk: &Chunk) -> (Vec<WordCounts>, MapStats) {
        self.text.clear();
        self.text.extend_from_slice(&chunk.text);
        self.text.make_ascii_lowercase();

        let mut partitions = vec![WordCounts::default(); PARTITIONS];
        let stats = count_partitioned(&self.text, &mut partitions);
        (partitions, stats)
    }
}

/// Adds each word of the lower-case `text` to the partition that its hash selects.
pub fn count_partitioned(text: &[u8], partitions: &mut [WordCounts]) -> MapStats {
    let mut words = 0;
    let splits = for_each_word(text, |word| {
        let hash = WordCounts::hash(word);
        // Use the middle bits, because the hash tables use the lowest and the highest. Scaling
        // them to the number of partitions avoids a division.
        let partition = (usize::from((hash >> 32) as u16) * partitions.len()) >> 16;
        partitions[partition].add(hash, word, 1);
        words += 1;
    });

    MapStats { words, splits }
}

impl Actor for Mapper {
    type Msg = MapperMsg;

    async fn handle(&mut self, message: MapperMsg, _ctx: &mut Context<Self>) -> ActorResult {
        let MapperMsg::Map(MapTask { chunk, watermark }, reply) = message;
        let should_fail = self.injector.should_fail();
        let (partitions, stats) = self.count(&chunk);

        for (partition, counts) in partitions.into_iter().enumerate() {
            if should_fail && partition == PARTITIONS / 2 {
                panic!("{} in chunk {}", FaultInjector::PANIC_PREFIX, chunk.id);
            }

            let partial = PartialCount {
                chunk_id: chunk.id,
                partition,
                watermark,
                counts,
            };

            // Waits while the reducer's mailbox is full. This backpressure propagates to the
            // coordinator and then to the reader.
            self.reducers.tell(ReducerMsg::Merge(partial)).await?;
        }

        reply.send(stats);
        Ok(())
    }
}
