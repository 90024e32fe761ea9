//! A pool of identical workers behind one reference.
//!
//! 1. Routing: four workers receive 40 jobs, one per millisecond, and every fourth job takes 20 ms.
//!    *Round robin* sends all slow jobs to the same worker. With the default, a *shared queue*, a
//!    free worker takes the next job. *By key* sends all jobs of a customer to one worker, which
//!    preserves their order.
//! 2. Resizing under load: new workers take jobs immediately, and removed workers finish their
//!    current job before they stop. A pool that routes by key cannot be resized.
//! 3. Worker failures: only the current job is lost. Its caller gets an error, the other workers
//!    continue, and the failed worker is restarted, so the pool keeps its size.
//!
//! ```sh
//! cargo run -p greenroom-examples --example pool
//! ```
//!
//! Output (times vary):
//!
//! ```text
//! 1. routing: 40 jobs for 4 workers, one per millisecond
//!   round-robin: 217ms; {"worker-0": 10, "worker-1": 10, "worker-2": 10, "worker-3": 10}
//!   shared-queue: 89ms; {"worker-0": 5, "worker-1": 10, "worker-2": 10, "worker-3": 15}
//!   by-key: 121ms; {"worker-0": 12, "worker-2": 16, "worker-3": 12}
//!   each customer's jobs went to one worker: true
//! 2. resizing under load
//!   from 2 workers to 6: 40 jobs in 69ms
//!   from 6 workers to 1: 40 jobs in 276ms
//! 3. worker failures
//!   27 jobs done, 3 failed; the pool has 3 workers
//!   the caller's error: the handler failed: simulated job failure
//! ```
//!
//! A copy needs `greenroom`, `tokio` with `macros` and `rt-multi-thread`, and `futures`.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use greenroom::prelude::*;
use tokio::time::{Instant, sleep};

struct Worker;

struct Job {
    customer: u64,
    duration: Duration,
    behavior: Behavior,
    /// Receives the name of the worker that ran the job.
    reply: Reply<String>,
}

#[derive(PartialEq)]
enum Behavior {
    Succeed,
    Fail,
}

impl Actor for Worker {
    type Msg = Job;

    async fn handle(&mut self, job: Job, ctx: &mut Context<Self>) -> ActorResult {
        sleep(job.duration).await;
        if job.behavior == Behavior::Fail {
            return Err(Failure::message("simulated job failure"));
        }

        job.reply.send(ctx.path().name().to_owned());
        Ok(())
    }
}

/// Submits a job for one of seven customers and returns the name of the worker that ran it. Every
/// fourth job is slow.
async fn submit_job(pool: &Pool<Job>, number: u64, behavior: Behavior) -> Result<String, AskError> {
    let duration = Duration::from_millis(if number.is_multiple_of(4) { 20 } else { 1 });
    let customer = number % 7;
    pool.ask(move |reply| Job {
        customer,
        duration,
        behavior,
        reply,
    })
    .await
}

/// Submits one job per millisecond. Returns the worker of each job and the total elapsed time.
async fn run_jobs(pool: &Pool<Job>, jobs: u64) -> Result<(Vec<String>, Duration), AskError> {
    let start = Instant::now();
    let requests = (0..jobs).map(|number| async move {
        sleep(Duration::from_millis(number)).await;
        submit_job(pool, number, Behavior::Succeed).await
    });
    let workers = try_join_all(requests).await?;
    Ok((workers, start.elapsed()))
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let system = System::new("pool");
    routing(&system).await?;
    resizing(&system).await?;
    failing(&system).await?;
    system.shutdown().await?;

    Ok(())
}

async fn routing(system: &System) -> Result<(), Box<dyn Error>> {
    println!("1. routing: 40 jobs for 4 workers, one per millisecond");

    let mut times = Vec::new();
    for (name, routing) in [
        ("round-robin", Routing::round_robin()),
        ("shared-queue", Routing::shared_queue()),
        ("by-key", Routing::by_key(|job: &Job| job.customer)),
    ] {
        let pool = system.pool(name, 4, || Worker).routing(routing).await?;
        let (workers, elapsed) = run_jobs(&pool, 40).await?;

        let mut jobs = BTreeMap::new();
        for worker in &workers {
            *jobs.entry(worker).or_insert(0) += 1;
        }
        println!("  {name}: {elapsed:.0?}; {jobs:?}");

        if name == "by-key" {
            let is_sticky = (0..40).all(|job| workers[job] == workers[job % 7]);
            println!("  each customer's jobs went to one worker: {is_sticky}");
            assert!(is_sticky);
        }

        times.push(elapsed);
        pool.stop();
        pool.terminated().await;
    }

    // Round robin runs all ten 20 ms jobs sequentially on one worker.
    let round_robin = times[0];
    let shared_queue = times[1];
    assert!(round_robin >= Duration::from_millis(200));
    assert!(shared_queue < round_robin);

    Ok(())
}

async fn resizing(system: &System) -> Result<(), Box<dyn Error>> {
    println!("2. resizing under load");

    let pool = system.pool("resizable", 2, || Worker).await?;

    for new_size in [6, 1] {
        let old_size = pool.size();
        let (jobs, resized) = tokio::join!(run_jobs(&pool, 40), pool.resize(new_size));
        resized?;

        let (workers, elapsed) = jobs?;
        let done = workers.len();
        println!("  from {old_size} workers to {new_size}: {done} jobs in {elapsed:.0?}");
        assert_eq!(done, 40);
        assert_eq!(pool.size(), new_size);
    }

    Ok(())
}

async fn failing(system: &System) -> Result<(), Box<dyn Error>> {
    println!("3. worker failures");
    let pool = system.pool("flaky", 3, || Worker).await?;

    let jobs = (0..30).map(|number| match number % 10 {
        9 => submit_job(&pool, number, Behavior::Fail),
        _ => submit_job(&pool, number, Behavior::Succeed),
    });
    let results = join_all(jobs).await;

    let failed = results
        .iter()
        .filter(|result| matches!(result, Err(AskError::Failed(_))))
        .count();
    let done = results.iter().filter(|result| result.is_ok()).count();
    println!(
        "  {done} jobs done, {failed} failed; the pool has {} workers",
        pool.size()
    );

    if let Some(Err(error)) = results.into_iter().find(Result::is_err) {
        println!("  the caller's error: {error}");
    }

    assert_eq!((done, failed, pool.size()), (27, 3, 3));
    Ok(())
}
