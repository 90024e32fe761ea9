//! The scheduler: runs the tasks in waves, and recomputes the map outputs that are missing.

use std::collections::{BTreeMap, VecDeque};
use std::error::Error;
use std::io;
use std::path::{self, PathBuf};

use futures::future::join_all;
use greenroom::prelude::*;
use greenroom::remote::Peer;

use super::TASK_TIMEOUT;
use super::worker::{
    ExecutorCalls, ExecutorMsg, MapReport, MapTask, StoreCalls, StoreMsg, merge_blocks,
};
use crate::job::{JobConfig, JobResult};
use crate::words::WordCounts;

/// The actors of one worker process.
#[derive(Clone)]
pub struct WorkerRef {
    pub name: String,
    pub store: ActorRef<StoreMsg>,
    executor: ActorRef<ExecutorMsg>,
}

impl WorkerRef {
    pub async fn lookup(peer: &Peer) -> Result<Self, Box<dyn Error>> {
        Ok(Self {
            name: peer.name().to_owned(),
            store: peer.lookup("store").await?,
            executor: peer.lookup("executor").await?,
        })
    }

    async fn map(&self, task: MapTask) -> Result<MapReport, Box<dyn Error>> {
        Ok(self.executor.map(task).timeout(TASK_TIMEOUT).await??)
    }

    /// Returns the counts of `partition`. If this fails, the blocks received so far are discarded,
    /// so a retry counts nothing twice.
    async fn reduce(
        &self,
        partition: usize,
        locations: BTreeMap<usize, String>,
    ) -> Result<WordCounts, Box<dyn Error>> {
        let request = self.executor.reduce(partition, locations);
        let blocks = request.timeout(TASK_TIMEOUT).await??;

        let mut counts = WordCounts::default();
        merge_blocks(blocks, &mut counts).await?;
        Ok(counts)
    }
}

pub struct Scheduler<'a> {
    config: &'a JobConfig,
    /// The input as absolute paths, because the workers have another working directory.
    roots: Vec<PathBuf>,
    workers: Vec<WorkerRef>,
    /// The name of the worker that has the output of each map partition.
    locations: BTreeMap<usize, String>,
    reports: BTreeMap<usize, MapReport>,
    pending_reduces: VecDeque<usize>,
    reduced: Vec<WordCounts>,
    failed_waves: u32,
}

impl<'a> Scheduler<'a> {
    pub fn new(config: &'a JobConfig, workers: Vec<WorkerRef>) -> io::Result<Self> {
        let roots = config.roots.iter().map(|root| {
            let root = path::absolute(root)?;
            // Serde encodes a path as a string.
            match root.to_str() {
                Some(_) => Ok(root),
                None => Err(io::Error::other(format!(
                    "{}: `--nodes` needs a path that is valid UTF-8",
                    root.display()
                ))),
            }
        });

        Ok(Self {
            config,
            roots: roots.collect::<io::Result<_>>()?,
            workers,
            locations: BTreeMap::new(),
            reports: BTreeMap::new(),
            pending_reduces: (0..config.reducers.get()).collect(),
            reduced: Vec::new(),
            failed_waves: 0,
        })
    }

    pub fn reduced_partitions(&self) -> usize {
        self.reduced.len()
    }

    /// Computes all missing map outputs or, if there are none, runs one reduce task per worker.
    pub async fn run_wave(&mut self) -> Result<(), Box<dyn Error>> {
        let outcome = if self.locations.len() < self.config.mappers.get() {
            self.run_maps().await
        } else {
            self.run_reduces().await
        };
        let Err(error) = outcome else {
            return Ok(());
        };

        println!("{error}");
        self.failed_waves += 1;
        self.remove_lost_workers().await;

        if self.workers.is_empty() {
            return Err(format!("all workers were lost; {error}").into());
        }

        if self.failed_waves == self.config.max_attempts {
            let limit = self.config.max_attempts;
            return Err(format!("the job has reached `--max-attempts {limit}`; {error}").into());
        }

        Ok(())
    }

    async fn run_maps(&mut self) -> Result<(), String> {
        let config = self.config;
        let missing = (0..config.mappers.get()).filter(|map| !self.locations.contains_key(map));
        let assignments: Vec<_> = missing.zip(self.workers.iter().cycle()).collect();

        let tasks = assignments.iter().map(|(index, worker)| {
            worker.map(MapTask {
                roots: self.roots.clone(),
                index: *index,
                map_partitions: config.mappers.get(),
                reduce_partitions: config.reducers.get(),
                chunk_size: config.chunk_size,
            })
        });
        let results = join_all(tasks).await;

        // Every success is kept, and the first failure is returned.
        let mut outcome = Ok(());
        for ((index, worker), result) in assignments.into_iter().zip(results) {
            match result {
                Ok(report) => {
                    self.locations.insert(index, worker.name.clone());
                    self.reports.insert(index, report);
                }
                Err(error) => {
                    let failure = format!("map {index} failed on {}: {error}", worker.name);
                    outcome = outcome.and(Err(failure));
                }
            }
        }

        outcome
    }

    async fn run_reduces(&mut self) -> Result<(), String> {
        let count = self.pending_reduces.len().min(self.workers.len());
        let assignments: Vec<_> = self
            .pending_reduces
            .drain(..count)
            .zip(&self.workers)
            .collect();

        let tasks = assignments
            .iter()
            .map(|(partition, worker)| worker.reduce(*partition, self.locations.clone()));
        let results = join_all(tasks).await;

        let mut outcome = Ok(());
        for ((partition, worker), result) in assignments.into_iter().zip(results) {
            match result {
                Ok(counts) => self.reduced.push(counts),
                Err(error) => {
                    self.pending_reduces.push_back(partition);
                    let failure = format!("reduce {partition} failed on {}: {error}", worker.name);
                    outcome = outcome.and(Err(failure));
                }
            }
        }

        outcome
    }

    /// Forgets the workers that are lost, and their map outputs. A failed task does not show which
    /// worker is at fault, so each is probed: it either replies or is declared lost.
    async fn remove_lost_workers(&mut self) {
        for worker in std::mem::take(&mut self.workers) {
            match worker.store.completed_maps().timeout(TASK_TIMEOUT).await {
                Ok(_) => self.workers.push(worker),
                Err(_) => self.locations.retain(|_, name| *name != worker.name),
            }
        }
    }

    pub fn into_result(self) -> Result<JobResult, String> {
        let mut result = JobResult {
            counts: self.reduced,
            ..JobResult::default()
        };

        for report in self.reports.into_values() {
            result.input.merge(report.input);
            result.words += report.words;
            result.splits += report.splits;
            result.chunks += report.chunks;
        }

        result.check_total()?;
        Ok(result)
    }
}
