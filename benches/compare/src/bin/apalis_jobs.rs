//! The side of apalis in `scale jobs`. It prints the jobs per second from a commit until all are
//! done. The variables `PGHOST`, `PGUSER` and `PGDATABASE` name an empty database.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use apalis::prelude::*;
use apalis_postgres::queries::push_tasks;
use apalis_postgres::{Config, PgConnectOptions, PgPool, PostgresStorage};
use tokio::time::{Instant, sleep, timeout};

const QUEUE: &str = "jobs";
const WORKERS: usize = 4;
const BODY_SIZE: usize = 100;

/// That of Greenroom's inbox. A worker waits only after it has found no job.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

const WAIT_TIMEOUT: Duration = Duration::from_secs(300);

static HANDLED: AtomicU64 = AtomicU64::new(0);

async fn work(_: (u64, String)) -> Result<(), BoxDynError> {
    HANDLED.fetch_add(1, Ordering::Relaxed);
    Ok(())
}

#[tokio::main(worker_threads = 2)]
async fn main() -> Result<(), BoxDynError> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let [warm_up, jobs, batch_size] = &arguments[..] else {
        return Err("usage: apalis-jobs WARM_UP_JOBS JOBS BATCH_SIZE".into());
    };

    let pool = PgPool::connect_with(PgConnectOptions::new()).await?;
    PostgresStorage::setup(&pool).await?;

    // A fetch already reserves its jobs. Marking them as running would be one more write.
    let config = Config::default().queue(QUEUE).lock_tasks(false);
    let config = config.batch_size(batch_size.parse()?);
    for index in 0..WORKERS {
        let storage = PostgresStorage::new(&pool).with_config(config.clone());
        let worker = WorkerBuilder::new(format!("worker-{index}"))
            .backend(storage.poll_with_interval(POLL_INTERVAL))
            .build(work);
        tokio::spawn(async move {
            eprintln!("a worker has stopped: {:?}", worker.run().await);
            std::process::exit(1);
        });
    }

    timeout(WAIT_TIMEOUT, measure(&pool, warm_up.parse()?)).await??;
    let per_second = timeout(WAIT_TIMEOUT, measure(&pool, jobs.parse()?)).await??;
    println!("{per_second}");
    Ok(())
}

async fn measure(pool: &PgPool, jobs: u64) -> Result<f64, BoxDynError> {
    let expected = HANDLED.load(Ordering::Relaxed) + jobs;
    let body = "x".repeat(BODY_SIZE);
    let task = |number| TaskBuilder::new(format!("[{number},\"{body}\"]").into_bytes()).build();

    let mut transaction = pool.begin().await?;
    push_tasks(&mut *transaction, QUEUE, (0..jobs).map(task).collect()).await?;
    let analyze = sqlx::query("ANALYZE apalis.jobs");
    analyze.execute(&mut *transaction).await?;
    transaction.commit().await?;

    let started = Instant::now();
    let count = || sqlx::query_scalar("SELECT count(*) FROM apalis.jobs WHERE status = 'Done'");
    // The count reads the whole table, so it waits for the handlers.
    while HANDLED.load(Ordering::Relaxed) < expected
        || count().fetch_one(pool).await.map(i64::cast_unsigned)? < expected
    {
        sleep(Duration::from_millis(2)).await;
    }

    let seconds = started.elapsed().as_secs_f64();
    match HANDLED.load(Ordering::Relaxed) {
        handled if handled == expected => Ok(jobs as f64 / seconds),
        handled => Err(format!("handled jobs: expected {expected}, got {handled}").into()),
    }
}
