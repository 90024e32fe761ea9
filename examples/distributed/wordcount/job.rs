//! A word count job: starts the pools, distributes the chunks and collects the result.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt;
use futures::future::try_join_all;
use futures::stream::FuturesUnordered;
use greenroom::prelude::*;
use greenroom::supervision::{Backoff, OnFailure, Strategy};
use indicatif::ProgressBar;
use tokio::sync::mpsc;

use crate::BoxError;
use crate::input::{Chunk, FileWalker, InputStats, Reader};
use crate::mapper::{FaultInjector, MapStats, MapTask, Mapper, MapperMsg};
use crate::reducer::{ReduceOutput, Reducer, ReducerMsg};
use crate::words::WordCounts;

/// Far longer than a chunk takes to process, so that only hung attempts time out.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);

/// Configuration of a job.
#[derive(Clone)]
pub struct JobConfig {
    pub roots: Vec<PathBuf>,
    pub mappers: NonZeroUsize,
    pub reducers: NonZeroUsize,
    pub chunk_size: usize,
    /// The maximum number of chunks that have been submitted to the mappers but not completed.
    pub max_in_flight: usize,
    /// The maximum number of attempts per chunk.
    pub max_attempts: u32,
    pub fail_every: Option<u64>,
}

/// The word counts and statistics of a completed job.
#[derive(Default)]
pub struct JobResult {
    pub input: InputStats,
    pub counts: Vec<WordCounts>,
    pub words: u64,
    pub splits: u64,
    pub chunks: u64,
    pub attempts: u64,
    pub duplicates: u64,
}

impl JobResult {
    pub fn distinct(&self) -> usize {
        self.counts.iter().map(WordCounts::distinct).sum()
    }

    /// Checks that the shuffle neither lost nor duplicated a word.
    pub fn check_total(&self) -> Result<(), String> {
        let reduced: u64 = self.counts.iter().map(WordCounts::total).sum();
        if reduced != self.words {
            return Err(format!("mapped {} words but reduced {reduced}", self.words));
        }
        Ok(())
    }
}

pub async fn run(config: &JobConfig, bar: &ProgressBar) -> Result<JobResult, BoxError> {
    let system = System::new("wordcount");

    // A reducer holds the only copy of its counts, so it cannot be restarted: the job fails
    // instead.
    let reducers = system
        .pool("reducers", config.reducers.get(), Reducer::default)
        .routing(Routing::by_key(Reducer::key))
        .mailbox(|mailbox| mailbox.capacity(64))
        .supervision(Strategy::one_for_one().on_failure(|_| OnFailure::Stop))
        .await?;

    let injector = Arc::new(FaultInjector {
        fail_every: config.fail_every,
        ..FaultInjector::default()
    });

    let mapper_reducers = reducers.clone();
    let mapper_injector = Arc::clone(&injector);
    // Mappers are stateless, so they restart immediately and without limit.
    let mappers = system
        .pool("mappers", config.mappers.get(), move || {
            Mapper::new(mapper_reducers.clone(), Arc::clone(&mapper_injector))
        })
        .routing(Routing::least_loaded())
        .supervision(
            Strategy::one_for_one()
                .intensity(u32::MAX, Duration::from_secs(1))
                .backoff(Backoff::constant(Duration::ZERO)),
        )
        .await?;

    let (sender, chunks) = mpsc::channel(1);
    let reader = Reader::new(config.chunk_size, sender);
    let files = FileWalker::new(&config.roots);
    let reader = tokio::task::spawn_blocking(move || reader.read(files));

    let mut result = coordinate(config, &mappers, chunks, bar).await?;
    result.input = reader.await?.map_err(|_| "the reader was canceled")?;

    for ReduceOutput { counts, duplicates } in collect_results(&reducers).await? {
        result.counts.push(counts);
        result.duplicates += duplicates;
    }

    result.attempts = injector.attempts.load(Ordering::Relaxed);

    system.shutdown().await?;
    result.check_total()?;
    Ok(result)
}

/// Submits every chunk to the mappers, with at most `config.max_in_flight` in flight.
async fn coordinate(
    config: &JobConfig,
    mappers: &Pool<MapperMsg>,
    mut chunks: mpsc::Receiver<Chunk>,
    bar: &ProgressBar,
) -> Result<JobResult, BoxError> {
    let mut result = JobResult::default();
    let mut pending = BTreeSet::new();
    let mut in_flight = FuturesUnordered::new();

    loop {
        tokio::select! {
            biased;
            Some(chunk) = chunks.recv(), if in_flight.len() < config.max_in_flight => {
                pending.insert(chunk.id);
                let watermark = pending.first().copied().unwrap_or(chunk.id);
                in_flight.push(map_with_retry(mappers, chunk, watermark, config.max_attempts));
            }
            Some(completed) = in_flight.next() => {
                let (chunk, MapStats { words, splits }) = completed?;
                pending.remove(&chunk.id);
                result.words += words;
                result.splits += splits;
                result.chunks += 1;
                bar.inc(chunk.text.len() as u64);
            }
            else => return Ok(result),
        }
    }
}

/// Maps `chunk`, making up to `max_attempts` attempts. A retry is safe whatever the outcome of the
/// previous attempt, because reducers discard duplicates.
async fn map_with_retry(
    mappers: &Pool<MapperMsg>,
    chunk: Chunk,
    watermark: u64,
    max_attempts: u32,
) -> Result<(Chunk, MapStats), BoxError> {
    let mut attempt = 1;
    loop {
        let task = MapTask {
            chunk: chunk.clone(),
            watermark,
        };

        let request = mappers.ask(|reply| MapperMsg::Map(task, reply));
        match request.timeout(CHUNK_TIMEOUT).await {
            Ok(mapped) => return Ok((chunk, mapped)),
            Err(error) if attempt == max_attempts => {
                let id = chunk.id;
                return Err(
                    format!("chunk {id} failed {max_attempts} times; last error: {error}").into(),
                );
            }
            Err(_) => attempt += 1,
        }
    }
}

/// Collects the output of every reducer. All partial counts are already queued, so each reducer
/// handles them before `Finish`.
async fn collect_results(reducers: &Pool<ReducerMsg>) -> Result<Vec<ReduceOutput>, AskError> {
    let workers = reducers.workers();
    let requests = workers
        .iter()
        .map(|reducer| reducer.ask(ReducerMsg::Finish).timeout(CHUNK_TIMEOUT));
    try_join_all(requests).await
}
