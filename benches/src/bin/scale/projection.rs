//! The `projection` case: the rate of a rebuild against that of appends, and the lag under load.

use std::collections::HashMap;
use std::future::ready;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use greenroom::durable::{Change, FeedItem, Projection, ProjectionAction};
use greenroom::prelude::*;
use greenroom_benches::{BoxError, check_eq, clock};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::ledger::{self, Ledger};
use crate::load::{self, Timed, WAIT_TIMEOUT};
use crate::node::Request;
use crate::report::{self, Row, row};
use crate::testbed::{Layout, Testbed};

#[derive(clap::Args)]
pub struct Options {
    /// The number of events that are appended at the peak rate, and then rebuilt.
    #[arg(long, default_value_t = 500_000, value_parser = clap::value_parser!(u64).range(1..))]
    events: u64,
    /// The number of callers at the peak rate.
    #[arg(long, default_value_t = 1_000)]
    callers: u64,
    /// The duration of the load at half the peak rate.
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
    /// The number of rounds. The table shows the medians.
    #[arg(long, default_value = "3")]
    rounds: NonZeroUsize,
    /// The stores to measure.
    #[arg(long, value_delimiter = ',', default_value = "embedded,postgres")]
    stores: Vec<Store>,
}

#[derive(Clone, Copy, PartialEq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
enum Store {
    Embedded,
    Postgres,
}

pub fn run(options: &Options) -> Result<Vec<Row>, BoxError> {
    report::rounds(options.rounds, &options.stores, |store| {
        round(options, store)
    })
}

fn round(options: &Options, store: Store) -> Result<Row, BoxError> {
    let mut testbed = Testbed::start(Layout::new(1, (store == Store::Postgres).into()))?;
    let peak = testbed.fill(options.events, options.callers)?.per_second;
    let events = testbed.verify()?;
    let rebuild = events as f64 / testbed.nodes[0].call::<f64>(&Request::Rebuild(events))?;

    let rate = peak / 2.0;
    let numbers = testbed.grow(((rate * options.seconds) as u64).max(1));
    let lag: Lag = testbed.nodes[0].call(&Request::Lag { numbers, rate })?;
    Ok(row! {
        "store": store,
        "appends_per_s": peak,
        "failed": testbed.total.failed,
        "rebuilt_per_s": rebuild,
        "rebuild_ratio": rebuild / peak,
        "p99_from_reply_ms": lag.from_reply_ms,
        "p99_from_due_ms": lag.from_due_ms,
    })
}

/// The 99th percentile of the time until the handler gets an event.
#[derive(Serialize, Deserialize)]
pub struct Lag {
    /// From the reply to its append, which counts as 0 if the handler was first.
    from_reply_ms: f64,
    /// From the time at which its append was due to be sent.
    from_due_ms: f64,
}

/// The part of the case that runs in the node: a projection that counts and times its events.
#[derive(Clone, Default)]
pub struct Observer(Arc<Mutex<Handled>>);

#[derive(Default)]
struct Handled {
    count: u64,
    /// The ID and the time of each event, while the lag is measured.
    times: Option<Vec<(u64, Instant)>>,
}

impl Observer {
    fn handled(&self) -> MutexGuard<'_, Handled> {
        self.0.lock().expect("nothing panics under the lock")
    }

    /// Starts the projection, lets it handle all `events`, and returns the seconds for a rebuild.
    pub async fn rebuild(&self, cluster: &Cluster, events: u64) -> Result<f64, BoxError> {
        let observer = self.clone();
        let handler = move |item: FeedItem<Ledger>| {
            let mut handled = observer.handled();
            handled.count += 1;

            if let (Some(times), Change::Event(event)) = (&mut handled.times, &item.change) {
                times.push((ledger::event_id(event), clock::now()));
            }
            ready(Ok(()))
        };

        let projection = Projection::at_least_once("observer", handler);
        let projection = cluster.project(projection).await?;
        self.take(events).await?;
        projection.control(ProjectionAction::Pause).await?;

        let started = clock::now();
        projection.control(ProjectionAction::Rebuild).await?;
        self.take(events).await?;
        Ok(started.elapsed().as_secs_f64())
    }

    /// Sends `rate` appends per second to the running projection.
    pub async fn lag(
        &self,
        ledgers: &DurableEntities<Ledger>,
        numbers: Range<u64>,
        rate: f64,
    ) -> Result<Lag, BoxError> {
        self.handled().times = Some(Vec::new());
        let appends = load::open_loop(ledgers, numbers, rate).await?;
        let handled = self.take(appends.len() as u64).await?;
        let times: HashMap<_, _> = handled.times.into_iter().flatten().collect();
        check_eq("distinct events", times.len() as u64, handled.count)?;

        let p99_ms = |start: fn(&Timed) -> Instant| {
            let lag =
                |timed: &Timed| times[&timed.event_id].saturating_duration_since(start(timed));
            let mut lags: Vec<_> = appends.iter().map(lag).collect();
            lags.sort_unstable();
            lags[lags.len() * 99 / 100].as_secs_f64() * 1e3
        };

        Ok(Lag {
            from_reply_ms: p99_ms(|timed| timed.replied),
            from_due_ms: p99_ms(|timed| timed.due),
        })
    }

    /// Waits until exactly `count` events have been handled, and starts to count anew.
    async fn take(&self, count: u64) -> Result<Handled, BoxError> {
        let started = clock::now();
        while self.handled().count < count && started.elapsed() < WAIT_TIMEOUT {
            sleep(Duration::from_millis(2)).await;
        }

        let handled = std::mem::take(&mut *self.handled());
        check_eq("handled events", handled.count, count)?;
        Ok(handled)
    }
}
