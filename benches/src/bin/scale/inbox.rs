//! The `inbox` and `jobs` cases: what the inbox costs its callers, its delay, and its throughput.

use std::env;
use std::num::{NonZeroU64, NonZeroUsize};
use std::process::{Command, Stdio};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use bytes::Bytes;
use deadpool_postgres::tokio_postgres::NoTls;
use deadpool_postgres::{Manager, Pool};
use futures::future::try_join_all;
use greenroom::durable::{Inbox, InboxMessage};
use greenroom::postgres::Postgres;
use greenroom::prelude::*;
use greenroom_benches::{BoxError, check_eq, clock};
use tokio::task::JoinSet;
use tokio::time::{sleep, sleep_until};

use crate::cost::with_ratios;
use crate::ledger::{self, ACTIVE};
use crate::load::{CALL_TIMEOUT, WAIT_TIMEOUT};
use crate::node::Request;
use crate::report::{self, Row, number, row};
use crate::testbed::{Layout, Testbed};

const CALLERS: usize = 16;

/// A warm-up is shorter than its measurement by this factor.
const WARM_UP_DIVISOR: u64 = 10;

const TABLES: &str = "
    CREATE TABLE users (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, name text NOT NULL);
    CREATE TABLE plain (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, body bytea NOT NULL)";
const CLEAR: &str = "TRUNCATE users, plain, greenroom_inbox";
const SIGN_UP: &str = "INSERT INTO users (name) VALUES ($1)";
const INSERT: &str = "INSERT INTO plain (body) VALUES ($1)";
const SEND: &str = "SELECT greenroom_send($1)";

#[derive(clap::Args)]
pub struct Options {
    /// The number of transactions in each measurement of `inbox`.
    #[arg(long, default_value = "12000")]
    transactions: NonZeroU64,
    /// The number of jobs in each measurement of `jobs`.
    #[arg(long, default_value = "50000")]
    jobs: NonZeroU64,
    /// The number of rounds. The table shows the medians.
    #[arg(long, default_value = "3")]
    rounds: NonZeroUsize,
}

/// Compares a transaction that sends a message with one that inserts the same bytes.
pub fn callers(options: &Options) -> Result<Vec<Row>, BoxError> {
    let mut rows = report::rounds(options.rounds, &[()], |()| {
        let testbed = Testbed::start(Layout::new(1, 1))?;
        let url = testbed.servers[0].connection_string();
        let request = Request::InboxCallers(url, options.transactions.get());
        let [inserts, untaken, taken, from_commit, from_due]: [f64; 5] =
            testbed.nodes[0].call(&request)?;
        Ok(row! {
            "inserts_per_s": inserts,
            "untaken_per_s": untaken,
            "taken_per_s": taken,
            "p99_from_commit_ms": from_commit,
            "p99_from_due_ms": from_due,
        })
    })?;

    let ratio = |column| number(&rows[0], column) / number(&rows[0], "inserts_per_s");
    let ratios = row! {
        "untaken_ratio": ratio("untaken_per_s"),
        "taken_ratio": ratio("taken_per_s"),
    };
    rows[0].extend(ratios);
    Ok(rows)
}

/// Compares the jobs per second with those of apalis at its better batch size.
pub fn jobs(options: &Options) -> Result<Vec<Row>, BoxError> {
    let jobs = options.jobs.get();
    let mut rows = report::rounds(options.rounds, &[Some(100), Some(1_000), None], |batch| {
        let testbed = Testbed::start(Layout::new(1, 1))?;
        let url = testbed.servers[0].connection_string();
        let per_second = match batch {
            Some(batch) => apalis(testbed, jobs, batch)?,
            None => testbed.nodes[0].call(&Request::InboxJobs(url, jobs))?,
        };
        let name = |batch| format!("apalis, batches of {batch}");
        Ok(row! {
            "system": batch.map_or_else(|| "greenroom".to_owned(), name),
            "jobs": jobs,
            "jobs_per_s": per_second,
        })
    })?;

    rows[..2].sort_by(|a, b| number(b, "jobs_per_s").total_cmp(&number(a, "jobs_per_s")));
    Ok(with_ratios(rows, "jobs_per_s"))
}

fn apalis(mut testbed: Testbed, jobs: u64, batch: u64) -> Result<f64, BoxError> {
    testbed.nodes.clear();

    let program = env::current_exe()?.with_file_name("apalis-jobs");
    let socket = testbed.servers[0].socket();
    let output = Command::new(&program)
        .args([jobs / WARM_UP_DIVISOR, jobs, batch].map(|number| number.to_string()))
        .env_clear()
        .env("PGHOST", socket.parent().ok_or("no directory")?)
        .envs([("PGUSER", "greenroom"), ("PGDATABASE", "postgres")])
        .stderr(Stdio::inherit())
        .output()
        .map_err(|error| {
            let program = program.display();
            format!("cannot run {program}: {error}; run `benches/publish build jobs`")
        })?;

    if !output.status.success() {
        return Err(format!("apalis-jobs has failed: {}", output.status).into());
    }
    Ok(str::from_utf8(&output.stdout)?.trim().parse()?)
}

/// The number of each job, and a time. The rest of this file runs in the node.
type Times = Vec<(u64, Instant)>;

static HANDLED: Mutex<Times> = Mutex::new(Vec::new());

fn handled() -> MutexGuard<'static, Times> {
    HANDLED.lock().expect("nothing panics under the lock")
}

struct Job;

#[entity(name = "jobs", key = u64, state = ())]
impl Job {
    #[message]
    fn work(&self, number: u64, _body: Bytes) {
        handled().push((number, clock::now()));
    }

    /// Its reply waits until the earlier commands are durable.
    #[message]
    fn settle(&self) {}
}

fn message(number: u64) -> Result<InboxMessage, BoxError> {
    let job = InboxMessage::entity::<Job>(&ledger::key(number % ACTIVE));
    Ok(job.work(number, ledger::event(number))?)
}

/// Waits until each of `count` jobs has been handled once, and returns when, by their numbers.
async fn take_handled(count: u64) -> Result<Times, BoxError> {
    let started = clock::now();
    while (handled().len() as u64) < count && started.elapsed() < WAIT_TIMEOUT {
        sleep(Duration::from_millis(2)).await;
    }

    let mut times = std::mem::take(&mut *handled());
    check_eq("handled jobs", times.len() as u64, count)?;
    times.sort_unstable();
    times.dedup_by_key(|(number, _)| *number);
    check_eq("distinct jobs", times.len() as u64, count)?;
    Ok(times)
}

fn connect(url: &str) -> Result<Pool, BoxError> {
    let pool = Pool::builder(Manager::new(url.parse()?, NoTls));
    Ok(pool.max_size(CALLERS).build()?)
}

/// Commits `count` transactions whose second statement is `second`, and returns the times at which
/// their `COMMIT` was sent. None begins before it is `due`.
async fn commit(
    pool: &Pool,
    second: &'static str,
    count: u64,
    due: impl Fn(u64) -> Option<Instant> + Copy + Send + 'static,
) -> Result<Times, BoxError> {
    let mut callers = JoinSet::new();
    for first in 0..CALLERS as u64 {
        let mut client = pool.get().await?;
        callers.spawn(async move {
            let sign_up = client.prepare_cached(SIGN_UP).await?;
            let second = client.prepare_cached(second).await?;

            let mut times = Times::new();
            for number in (first..count).step_by(CALLERS) {
                if let Some(due) = due(number) {
                    sleep_until(due.into()).await;
                }

                let name = format!("user-{number}");
                let message = message(number)?;
                let transaction = client.transaction().await?;
                transaction.execute(&sign_up, &[&name]).await?;
                transaction.execute(&second, &[&message.as_bytes()]).await?;
                times.push((number, clock::now()));
                transaction.commit().await?;
            }
            Ok::<_, BoxError>(times)
        });
    }

    let mut times = Times::new();
    for caller in callers.join_all().await {
        times.extend(caller?);
    }
    Ok(times)
}

/// Returns the transactions per second of a closed loop. If the rows are taken, that includes the
/// wait for their handlers, so that a node which falls behind does not look cheap.
async fn rate(
    pool: &Pool,
    second: &'static str,
    count: u64,
    is_taken: bool,
) -> Result<f64, BoxError> {
    let mut per_second = 0.0;
    for count in [count / WARM_UP_DIVISOR, count] {
        let started = clock::now();
        commit(pool, second, count, |_| None).await?;
        if is_taken {
            take_handled(count).await?;
        }
        per_second = count as f64 / started.elapsed().as_secs_f64();
    }
    Ok(per_second)
}

/// Runs one round of [`callers`], and returns its columns.
pub async fn run_callers(cluster: &Cluster, url: &str, count: u64) -> Result<[f64; 5], BoxError> {
    cluster.durable(|_| Job).await?;
    let pool = connect(url)?;
    pool.get().await?.batch_execute(TABLES).await?;
    pool.get().await?.batch_execute(Inbox::SCHEMA_SQL).await?;

    let untaken = rate(&pool, SEND, count, false).await?;
    pool.get().await?.batch_execute(CLEAR).await?;
    let inserts = rate(&pool, INSERT, count, false).await?;
    pool.get().await?.batch_execute(CLEAR).await?;
    cluster.inbox(Inbox::postgres(&Postgres::new(url)?)).await?;
    let taken = rate(&pool, SEND, count, true).await?;

    let started = clock::now();
    let due = move |number| started + Duration::from_secs_f64(number as f64 * 2.0 / taken);
    let committed = commit(&pool, SEND, count, move |number| Some(due(number))).await?;
    let handled = take_handled(count).await?;

    let p99_ms = |start: &dyn Fn(&(u64, Instant)) -> Instant| {
        let delay = |job: &(u64, Instant)| handled[job.0 as usize].1 - start(job);
        let mut delays: Vec<_> = committed.iter().map(delay).collect();
        delays.sort_unstable();
        delays[delays.len() * 99 / 100].as_secs_f64() * 1e3
    };
    let from_commit = p99_ms(&|job| job.1);
    let from_due = p99_ms(&|job| due(job.0));
    Ok([inserts, untaken, taken, from_commit, from_due])
}

/// Commits `count` jobs at once, and returns how many per second have then finished.
pub async fn run_jobs(cluster: &Cluster, url: &str, count: u64) -> Result<f64, BoxError> {
    let jobs = cluster.durable(|_| Job).await?;
    cluster.inbox(Inbox::postgres(&Postgres::new(url)?)).await?;
    let mut client = connect(url)?.get().await?;

    let mut per_second = 0.0;
    for count in [count / WARM_UP_DIVISOR, count] {
        let messages = (0..count).map(message).collect::<Result<Vec<_>, _>>()?;
        let rows: Vec<_> = messages.iter().map(InboxMessage::as_bytes).collect();
        let send_all = "SELECT greenroom_send(message) FROM unnest($1::bytea[]) AS message";
        let transaction = client.transaction().await?;
        transaction.execute(send_all, &[&rows]).await?;
        transaction.batch_execute("ANALYZE greenroom_inbox").await?;
        transaction.commit().await?;

        let started = clock::now();
        take_handled(count).await?;
        let settle = |index| jobs.get(&ledger::key(index)).settle().timeout(CALL_TIMEOUT);
        try_join_all((0..ACTIVE).map(settle).collect::<Vec<_>>()).await?;
        per_second = count as f64 / started.elapsed().as_secs_f64();
    }
    Ok(per_second)
}
