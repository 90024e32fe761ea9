//! Worker pools: routing, and message delivery when workers are added, removed or restarted.

mod autoscale;
mod dedicated_threads;
mod faults;
mod random_jobs;
mod reference;
mod resize;
mod routing;
mod shared_queue;
mod stop;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use parking_lot::Mutex;

/// The `(worker name, key, number)` of each job handled in one test, in order.
#[derive(Clone, Default)]
struct JobLog {
    handled: Arc<Mutex<Vec<(String, u64, u32)>>>,
}

impl JobLog {
    /// Returns the numbers handled for each key, in order.
    fn by_key(&self) -> BTreeMap<u64, Vec<u32>> {
        let mut keys = BTreeMap::<u64, Vec<u32>>::new();
        for (_, key, number) in &*self.handled.lock() {
            keys.entry(*key).or_default().push(*number);
        }
        keys
    }

    fn count(&self) -> usize {
        self.handled.lock().len()
    }

    /// Returns the distinct names of the workers that handled `key`.
    fn workers_for_key(&self, key: u64) -> Vec<String> {
        let handled = self.handled.lock();
        let matching = handled
            .iter()
            .filter(|(_, handled_key, _)| *handled_key == key);
        let mut names: Vec<_> = matching.map(|(name, ..)| name.clone()).collect();
        names.sort();
        names.dedup();

        names
    }

    fn factory(&self) -> impl Fn() -> Worker + Send + Sync + 'static {
        let job_log = self.clone();
        move || Worker(job_log.clone())
    }
}

#[derive(Debug)]
enum Job {
    /// Records the number under the key after 1 ms.
    Record(u64, u32),
    /// Replies with the worker's name.
    GetName(u64, Reply<String>),
    /// Fails the worker.
    Fail(u64),
    /// Panics in the handler.
    Panic(u64),
    /// Stops the worker with `ctx.stop()`.
    Finish(u64),
    /// Keeps the worker busy for one second.
    Work(u64),
}

impl Job {
    fn key(&self) -> u64 {
        match self {
            Self::Record(key, _) | Self::GetName(key, _) | Self::Fail(key) => *key,
            Self::Panic(key) | Self::Finish(key) | Self::Work(key) => *key,
        }
    }
}

struct Worker(JobLog);

impl Actor for Worker {
    type Msg = Job;

    async fn handle(&mut self, job: Job, ctx: &mut Context<Self>) -> ActorResult {
        let name = ctx.path().name().to_owned();
        match job {
            Job::Record(key, number) => {
                tokio::time::sleep(Duration::from_millis(1)).await;
                self.0.handled.lock().push((name, key, number));
            }
            Job::GetName(_, reply) => reply.send(name),
            Job::Fail(_) => return Err(Failure::message("injected failure")),
            Job::Panic(_) => panic!("injected failure"),
            Job::Finish(_) => ctx.stop(),
            Job::Work(_) => tokio::time::sleep(Duration::from_secs(1)).await,
        }

        Ok(())
    }
}

async fn worker_name(pool: &Pool<Job>, key: u64) -> String {
    let response = pool.ask(|reply| Job::GetName(key, reply)).await;
    response.expect("a worker replies")
}
