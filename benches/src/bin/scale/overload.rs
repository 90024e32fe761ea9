//! Goodput against offered load, for a node and for hand-written services on the same PostgreSQL.
//!
//! Each service has a link of its own to the database, which limits it. So they run concurrently.

use std::time::{Duration, Instant};

use futures::future::try_join_all;
use greenroom_benches::{BenchRuntime, BoxError, clock};
use greenroom_support::postgres::Server;
use serde_json::json;

use crate::callers::{BODY_SIZE, Call, Callers, Outcome, TIMEOUT};
use crate::ledger::ACTIVE;
use crate::link::Limited;
use crate::node::Request;
use crate::report::{self, Row, row};
use crate::testbed::{Layout, Testbed};
use crate::{baseline, link};

const POOL_TIMEOUT: Duration = Duration::from_secs(1);

/// The load after a burst, as a multiple of the capacity.
const USUAL_LOAD: f64 = 0.5;

#[derive(clap::Args, Clone)]
pub struct Options {
    /// The offered loads, as multiples of each service's capacity.
    #[arg(long, value_delimiter = ',', default_value = "0.5,1,2,3,10")]
    loads: Vec<f64>,
    /// The duration of each burst. Its first half fills the queues, and its second is measured.
    #[arg(long, default_value_t = 24, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
}

pub fn run(options: &Options) -> Result<Vec<Row>, BoxError> {
    let server = Server::start().ok_or("this case requires PostgreSQL; install it")?;
    let links = BenchRuntime::new();
    let new_link = || links.run(link::start(server.socket(), Limited::Requests));

    let settings = format!("[postgres]\nurl = {}\n", json!(new_link()));
    let testbed = Testbed::start_with(Layout::new(1, 0), &settings)?;
    let node = &testbed.nodes[0];
    let mut services = vec![Service::new("greenroom", node.call(&Request::ServeHttp)?)];

    let baselines = BenchRuntime::new();
    for (name, pool_timeout) in [("axum", None), ("axum_pool_timeout", Some(POOL_TIMEOUT))] {
        let port = baselines.run(baseline::serve(new_link(), name, pool_timeout));
        services.push(Service::new(name, port));
    }

    let options = options.clone();
    let (services, rows) = BenchRuntime::new().run(async move {
        let measurements = services.iter_mut().map(|service| service.measure(&options));
        let rows = try_join_all(measurements).await?;
        Ok((services, rows.concat()))
    });

    for service in services {
        let query = format!("SELECT count(*) FROM {}.events", service.name);
        let stored = match service.name {
            "greenroom" => node.call(&Request::CountEvents(ACTIVE))?,
            _ => server.query(&query).parse()?,
        };
        service.verify(stored)?;
    }

    Ok(rows)
}

struct Service {
    name: &'static str,
    callers: Callers,
    /// All calls so far.
    calls: Vec<Call>,
}

impl Service {
    fn new(name: &'static str, port: u16) -> Self {
        Self {
            name,
            callers: Callers::new(port),
            calls: Vec::new(),
        }
    }

    async fn measure(&mut self, options: &Options) -> Result<Vec<Row>, BoxError> {
        let duration = Duration::from_secs(options.seconds);

        // The first loop opens the connections to the database.
        self.capacity(duration / 12).await?;
        let capacity = self.capacity(duration / 2).await?;

        let mut rows = Vec::new();
        for load in &options.loads {
            let row = self.burst(capacity, *load, duration).await?;
            report::progress(&row);
            rows.push(row);
        }

        Ok(rows)
    }

    /// Returns the answers per second in a closed loop.
    async fn capacity(&mut self, duration: Duration) -> Result<f64, BoxError> {
        let start = clock::now();
        let calls = self.callers.closed_loop(start + duration).await?;
        let capacity = count(&calls, Outcome::Answered) as f64 / start.elapsed().as_secs_f64();

        self.calls.extend(calls);
        Ok(capacity)
    }

    /// Offers `load` times the `capacity` for `duration`, and then the usual load.
    async fn burst(
        &mut self,
        capacity: f64,
        load: f64,
        duration: Duration,
    ) -> Result<Row, BoxError> {
        let start = clock::now();
        let end = start + duration;
        let burst = evenly(start, duration, load * capacity);
        let usual = evenly(end, duration / 3, USUAL_LOAD * capacity);
        let calls = self.callers.open_loop(burst.chain(usual).collect()).await?;

        let window = duration / 2;
        let measured = || {
            let times = end - window..end;
            calls.iter().filter(move |call| times.contains(&call.ended))
        };
        let rate = |outcome| count(measured(), outcome) as f64 / window.as_secs_f64();

        let answered = measured().filter(|call| call.outcome == Outcome::Answered);
        let mut latencies: Vec<_> = answered.map(|call| call.ended - call.due).collect();
        latencies.sort();
        let median = latencies.get(latencies.len() / 2);

        let failed = calls
            .iter()
            .filter(|call| call.outcome != Outcome::Answered);
        let last_failed = failed.map(|call| call.due).max().unwrap_or(end);

        let row = row! {
            "system": self.name,
            "capacity_per_s": capacity,
            "load": load,
            "goodput_per_s": rate(Outcome::Answered),
            "ratio": rate(Outcome::Answered) / capacity,
            "refused_per_s": rate(Outcome::Refused),
            "timed_out_per_s": rate(Outcome::Unknown),
            "p50_ms": median.map(|latency| latency.as_secs_f64() * 1e3),
            "recovery_s": last_failed.saturating_duration_since(end).as_secs_f64(),
            "burst_s": duration.as_secs(),
            "timeout_s": TIMEOUT.as_secs(),
            "pool_timeout_s": POOL_TIMEOUT.as_secs(),
            "body_bytes": BODY_SIZE,
            "link_bytes_per_s": link::BANDWIDTH,
        };

        self.calls.extend(calls);
        Ok(row)
    }

    /// Checks that the `stored` events include those of the answered calls, and no refused ones.
    fn verify(&self, stored: usize) -> Result<(), BoxError> {
        let name = self.name;
        let answered = count(&self.calls, Outcome::Answered);
        let unknown = count(&self.calls, Outcome::Unknown);
        let counts = format!("{name}: {stored} events, {answered} answers, {unknown} unknown");
        if !(answered..=answered + unknown).contains(&stored) {
            return Err(counts.into());
        }

        eprintln!("{counts}");
        Ok(())
    }
}

/// Returns `rate` times per second, from `start` on.
pub fn evenly(start: Instant, duration: Duration, rate: f64) -> impl Iterator<Item = Instant> {
    let count = (duration.as_secs_f64() * rate) as u32;
    (0..count).map(move |number| start + duration * number / count)
}

fn count<'a>(calls: impl IntoIterator<Item = &'a Call>, outcome: Outcome) -> usize {
    let calls = calls.into_iter();
    calls.filter(|call| call.outcome == outcome).count()
}
