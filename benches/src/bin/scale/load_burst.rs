//! Goodput in a burst of calls, each of which loads its entity from a slow PostgreSQL.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use greenroom::durable::{CommandError, DurableConfig, DurableEntities};
use greenroom::prelude::*;
use greenroom_benches::{BenchRuntime, BoxError, check_eq, clock};
use greenroom_harness::open_loop;
use greenroom_support::postgres::Server;
use tokio::time::sleep;

use crate::callers::{BODY_SIZE, CALLERS};
use crate::ledger::{self, EVENT_SIZE};
use crate::link::{self, Limited};
use crate::overload::evenly;
use crate::report::{Row, row};

/// The offered load, as a multiple of the capacity.
const LOAD: f64 = 3.0;

/// They are called in turn, so each has left the memory before its next call.
const DOCUMENTS: u64 = 3_000;

const PASSIVATE_AFTER: Duration = Duration::from_millis(500);

#[derive(clap::Args, Clone, Copy)]
pub struct Options {
    /// The duration of the burst.
    #[arg(long, default_value_t = 24, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
}

struct Document;

#[entity(name = "documents", key = u64, state = Bytes)]
impl Document {
    #[message]
    fn write(&self, content: Bytes, ctx: &mut EntityContext<Self>) {
        *ctx.state_mut() = content;
    }

    #[message]
    fn size(&self, ctx: &mut EntityContext<Self>) -> u64 {
        ctx.state().len() as u64
    }
}

pub fn run(options: Options) -> Result<Vec<Row>, BoxError> {
    let server = Server::start().ok_or("this case requires PostgreSQL; install it")?;
    let links = BenchRuntime::new();
    let url = links.run(link::start(server.socket(), Limited::Replies));

    let row = BenchRuntime::new().run(async move {
        let system = System::new("load-burst");
        let builder = Cluster::builder().without_env().cluster_name("burst");
        let cluster = builder.postgres(url).start(&system).await?;
        let config = DurableConfig::default().passivate_after(PASSIVATE_AFTER);
        let documents = cluster.durable_with(config, |_| Document).await?;

        write_all(&documents).await?;
        sleep(4 * PASSIVATE_AFTER).await;

        let row = burst(&documents, Duration::from_secs(options.seconds)).await?;
        system.shutdown().await?;
        Ok(row)
    });
    Ok(vec![row])
}

async fn write_all(documents: &DurableEntities<Document>) -> Result<(), CommandError> {
    let events = 0..(BODY_SIZE / EVENT_SIZE) as u64;
    let content: Bytes = events.flat_map(ledger::event).collect();

    let writes = stream::iter(0..DOCUMENTS).map(|key| documents.get(&key).write(content.clone()));
    writes.buffered(CALLERS as usize).try_collect().await
}

/// Returns the answers per second in a closed loop, and the number of its calls.
async fn capacity(
    documents: &DurableEntities<Document>,
    duration: Duration,
) -> Result<(f64, u64), BoxError> {
    let start = clock::now();
    let next = AtomicU64::new(0);
    let caller = || async {
        while start.elapsed() < duration {
            let key = next.fetch_add(1, Ordering::Relaxed) % DOCUMENTS;
            check_eq("size", documents.get(&key).size().await?, BODY_SIZE as u64)?;
        }
        Ok::<_, BoxError>(())
    };
    try_join_all((0..CALLERS).map(|_| caller())).await?;

    let calls = next.into_inner();
    Ok((calls as f64 / start.elapsed().as_secs_f64(), calls))
}

async fn burst(documents: &DurableEntities<Document>, duration: Duration) -> Result<Row, BoxError> {
    let (capacity, first_key) = capacity(documents, duration / 2).await?;
    if capacity * BODY_SIZE as f64 > 1.1 * f64::from(link::BANDWIDTH) {
        return Err("some calls have found their entities in memory".into());
    }

    let start = clock::now();
    let schedule = evenly(start, duration, LOAD * capacity).map(Into::into);
    let calls = open_loop::run(schedule, |number, _| {
        let call = documents.get(&((first_key + number) % DOCUMENTS)).size();
        async move { (call.await, start.elapsed()) }
    });
    let calls = calls.await;

    let answered = calls.iter().filter(|(result, _)| result.is_ok());
    let in_time = answered.filter(|(_, ended)| *ended <= duration).count();
    let goodput = in_time as f64 / duration.as_secs_f64();

    let errors = || calls.iter().filter_map(|(result, _)| result.as_ref().err());
    let is_refusal = |error: &&CommandError| matches!(error, CommandError::Overloaded { .. });
    let refused = errors().filter(is_refusal).count();

    Ok(row! {
        "capacity_per_s": capacity,
        "load": LOAD,
        "goodput_per_s": goodput,
        "ratio": goodput / capacity,
        "refused": refused,
        "timed_out": errors().count() - refused,
    })
}
