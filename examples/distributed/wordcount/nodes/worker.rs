//! A worker process: an executor that runs tasks, and a store that serves their output.
//!
//! They are separate actors so that a worker serves the shuffle while its own reduce task runs.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::PathBuf;
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use greenroom::prelude::*;
use greenroom::remote::{Node, RemoteStream, StreamError};
use greenroom_launcher::NodeSpec;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use super::DOWN_AFTER;
use crate::BoxError;
use crate::input::{FileWalker, InputStats, Reader};
use crate::mapper::count_partitioned;
use crate::words::WordCounts;

/// Words and their counts: one item of a stream.
pub type Block = Vec<(String, u64)>;

/// Even with words of the maximum length, a block is well below the size limit of an item.
const WORDS_PER_BLOCK: usize = 256;

/// The lineage of a map partition: all that any worker needs to compute it. The input must not
/// change while the job runs.
#[derive(Serialize, Deserialize)]
pub struct MapTask {
    pub roots: Vec<PathBuf>,
    /// The partition consists of every `map_partitions`-th file, starting with this one.
    pub index: usize,
    pub map_partitions: usize,
    pub reduce_partitions: usize,
    pub chunk_size: usize,
}

#[derive(Default, Serialize, Deserialize)]
pub struct MapReport {
    pub input: InputStats,
    pub words: u64,
    pub splits: u64,
    pub chunks: u64,
}

impl MapTask {
    /// Returns the blocks for each reduce partition. This blocks the thread.
    fn compute(&self) -> Result<(Vec<Vec<Block>>, MapReport), String> {
        let files = FileWalker::new(&self.roots)
            .skip(self.index)
            .step_by(self.map_partitions);

        let (sender, mut chunks) = mpsc::channel(1);
        let reader = Reader::new(self.chunk_size, sender);
        let reader = std::thread::spawn(move || reader.read(files).ok());

        let mut partitions = vec![WordCounts::default(); self.reduce_partitions];
        let mut report = MapReport::default();
        while let Some(chunk) = chunks.blocking_recv() {
            let stats = count_partitioned(&chunk.text.to_ascii_lowercase(), &mut partitions);
            report.words += stats.words;
            report.splits += stats.splits;
            report.chunks += 1;
        }

        report.input = reader.join().ok().flatten().ok_or("the reader failed")?;
        Ok((partitions.iter().map(to_blocks).collect(), report))
    }
}

fn to_blocks(counts: &WordCounts) -> Vec<Block> {
    let mut words = counts.iter().map(|(word, count)| (word.to_owned(), count));

    let mut blocks = Vec::new();
    loop {
        let block: Block = words.by_ref().take(WORDS_PER_BLOCK).collect();
        if block.is_empty() {
            return blocks;
        }
        blocks.push(block);
    }
}

pub async fn merge_blocks(
    mut blocks: RemoteStream<Block>,
    counts: &mut WordCounts,
) -> Result<(), StreamError> {
    while let Some(block) = blocks.try_next().await? {
        for (word, count) in block {
            counts.add(WordCounts::hash(word.as_bytes()), word.as_bytes(), count);
        }
    }
    Ok(())
}

/// The output of every map task that has run on this worker.
#[derive(Default)]
pub struct Store {
    outputs: Vec<MapOutput>,
}

struct MapOutput {
    /// The index of the map task.
    map: usize,
    /// The blocks for each reduce partition.
    partitions: Arc<Vec<Vec<Block>>>,
}

#[actor(pub, remote = "wordcount/store@1")]
impl Store {
    #[message]
    fn put(&mut self, map: usize, output: Vec<Vec<Block>>) {
        let partitions = Arc::new(output);
        self.outputs.push(MapOutput { map, partitions });
    }

    #[message]
    fn completed_maps(&mut self) -> Vec<usize> {
        self.outputs.iter().map(|output| output.map).collect()
    }

    /// Returns the blocks that map task `map` produced for `partition`.
    #[message]
    fn fetch(&mut self, map: usize, partition: usize) -> Option<RemoteStream<Block>> {
        let output = self.outputs.iter().find(|output| output.map == map)?;
        let partitions = Arc::clone(&output.partitions);
        let block_count = partitions.get(partition)?.len();

        let blocks =
            stream::iter(0..block_count).map(move |index| partitions[partition][index].clone());
        Some(RemoteStream::new(blocks))
    }
}

#[derive(Clone)]
pub struct Executor {
    node: Node,
    store: ActorRef<StoreMsg>,
}

#[actor(pub, remote = "wordcount/executor@1")]
impl Executor {
    #[message]
    async fn map(&mut self, task: MapTask) -> Result<MapReport, String> {
        let index = task.index;
        let computed = tokio::task::spawn_blocking(move || task.compute()).await;
        let (output, report) = computed.map_err(|error| error.to_string())??;

        let stored = self.store.put(index, output).await;
        stored.map_err(|error| error.to_string())?;

        Ok(report)
    }

    /// Merges `partition` of every map output. `locations` names the worker that has each of them.
    #[message]
    async fn reduce(
        &mut self,
        partition: usize,
        locations: BTreeMap<usize, String>,
    ) -> Result<RemoteStream<Block>, String> {
        let mut counts = WordCounts::default();
        for (map, worker) in locations {
            let merged = self.merge_from(&worker, map, partition, &mut counts).await;
            merged.map_err(|error| format!("cannot fetch map {map} from {worker}: {error}"))?;
        }

        Ok(RemoteStream::new(stream::iter(to_blocks(&counts))))
    }
}

impl Executor {
    async fn merge_from(
        &self,
        worker: &str,
        map: usize,
        partition: usize,
        counts: &mut WordCounts,
    ) -> Result<(), BoxError> {
        let store = if worker == self.node.name() {
            self.store.clone()
        } else {
            // A worker's name is also its address.
            let peer = self.node.connect_to(worker, worker).await?;
            peer.lookup("store").await?
        };

        let blocks = store.fetch(map, partition).await?;
        Ok(merge_blocks(blocks.ok_or("no such output")?, counts).await?)
    }
}

/// Runs a worker until the scheduler's process closes its stdin.
pub async fn serve(spec: &NodeSpec) -> Result<(), Box<dyn Error>> {
    let system = System::new(spec.name());
    let node = spec
        .node_builder()
        .down_after(DOWN_AFTER)
        .start(&system)
        .await?;

    let store = system.spawn("store", Store::default).await?;
    node.publish("store", &store);

    let executor = Executor {
        node: node.clone(),
        store,
    };
    let executor = system.spawn("executor", move || executor.clone()).await?;
    node.publish("executor", &executor);

    // The parent process reads the address from the first line of stdout.
    println!("{}", node.address());
    tokio::task::spawn_blocking(|| std::io::stdin().lines().next()).await?;

    Ok(())
}
