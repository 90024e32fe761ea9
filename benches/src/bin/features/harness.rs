//! [`Case`]: a feature and its baseline, which are timed in turns.

use std::time::Duration;

use futures::future::{BoxFuture, try_join_all};
use greenroom::System;
use greenroom_benches::{BoxError, clock};

pub type Prepared = Result<Sides, BoxError>;

pub struct Case {
    pub name: &'static str,
    /// The small and the large input.
    pub sizes: [u64; 2],
    /// What `sizes` count.
    pub unit: &'static str,
    pub baseline: &'static str,
    /// Starts both sides for an input, which is not timed.
    pub prepare: fn(System, u64) -> BoxFuture<'static, Prepared>,
}

#[derive(Clone, Copy)]
pub struct Effort {
    pub rounds: usize,
    pub duration: Duration,
}

/// Greenroom, and then the baseline.
pub type Sides = [Side; 2];

/// Starts the task with a number, which makes a number of repetitions.
type Task = dyn Fn(u64, u64) -> BoxFuture<'static, Result<(), BoxError>> + Send + Sync;

/// Tasks that repeat an operation. They fail if its result is wrong.
pub struct Side {
    tasks: u64,
    /// The operations in one repetition.
    operations: u64,
    task: Box<Task>,
}

/// The time of one operation.
#[derive(Clone, Copy)]
pub struct Cost {
    pub cpu_ns: f64,
    pub wall_ns: f64,
}

impl Side {
    /// Creates a side of one task, which gets `state` and the number of repetitions.
    pub fn new<S, F>(state: S, task: impl Fn(S, u64) -> F + Send + Sync + 'static) -> Self
    where
        S: Clone + Send + Sync + 'static,
        F: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        Self::of_tasks(1, state, move |state, _, count| task(state, count))
    }

    /// Like [`new`](Self::new), with `tasks` tasks that also get their numbers.
    pub fn of_tasks<S, F>(
        tasks: u64,
        state: S,
        task: impl Fn(S, u64, u64) -> F + Send + Sync + 'static,
    ) -> Self
    where
        S: Clone + Send + Sync + 'static,
        F: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        Self {
            tasks,
            operations: 1,
            task: Box::new(move |number, count| Box::pin(task(state.clone(), number, count))),
        }
    }

    /// Declares that one repetition has this many `operations`.
    pub fn per(self, operations: u64) -> Self {
        Self { operations, ..self }
    }

    async fn run(&self, count: u64) -> Result<(Duration, Cost), BoxError> {
        let started_at = clock::now();
        let cpu_before = clock::cpu_time()?;

        let tasks = (0..self.tasks).map(|number| tokio::spawn((self.task)(number, count)));
        for result in try_join_all(tasks).await? {
            result?;
        }

        let cpu = clock::cpu_time()? - cpu_before;
        let wall = started_at.elapsed();
        let operations = (self.tasks * self.operations * count) as f64;
        let cost = Cost {
            cpu_ns: cpu.as_nanos() as f64 / operations,
            wall_ns: wall.as_nanos() as f64 / operations,
        };
        Ok((wall, cost))
    }

    /// Returns the repetitions that take at least `duration`. This also warms up.
    async fn calibrate(&self, duration: Duration) -> Result<u64, BoxError> {
        // The first run may start actors or load entities.
        self.run(1).await?;

        let mut count = 1;
        while self.run(count).await?.0 < duration {
            count *= 2;
        }
        Ok(count)
    }
}

impl Case {
    /// Returns the median costs of both sides.
    pub async fn measure(&self, size: u64, effort: Effort) -> Result<[Cost; 2], BoxError> {
        let system = System::new("features");
        let sides = (self.prepare)(system.clone(), size).await?;

        let mut counts = Vec::new();
        for side in &sides {
            counts.push(side.calibrate(effort.duration).await?);
        }

        let mut costs = [Vec::new(), Vec::new()];
        for _ in 0..effort.rounds {
            for ((side, count), costs) in sides.iter().zip(&counts).zip(&mut costs) {
                costs.push(side.run(*count).await?.1);
            }
        }

        // The sides own the directories that a shutdown still writes to.
        system.shutdown().await?;
        drop(sides);

        Ok(costs.map(|costs| Cost {
            cpu_ns: median(costs.iter().map(|cost| cost.cpu_ns)),
            wall_ns: median(costs.iter().map(|cost| cost.wall_ns)),
        }))
    }
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<_> = values.collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
