//! The `latency` case: a command against a put to a plain log, and a restart, in virtual time.

use std::cell::RefCell;
use std::time::Duration;

use futures::future::join_all;
use greenroom::cluster::ClusterError;
use greenroom::prelude::*;
use greenroom::replicated_log::{KeyValue, KvCommand, ReplicatedLog};
use greenroom::testkit::{ClusterFault, SimulatedCluster, Simulation};
use tokio::time::{Instant, sleep};

use crate::ledger::{self, Ledger, LedgerCalls as _};
use crate::report::{self, Row, row};

const CALLERS: u64 = 48;

const CALLS: u64 = 8;

struct App {
    ledgers: DurableEntities<Ledger>,
    log: ReplicatedLog<KeyValue>,
}

async fn setup(cluster: Cluster) -> Result<App, ClusterError> {
    Ok(App {
        ledgers: cluster.durable(|_| Ledger).await?,
        log: cluster.log("plain").await?,
    })
}

async fn append(app: &App, key: u64) {
    app.ledgers
        .get(&key)
        .append(ledger::event(key))
        .await
        .expect("there are no faults");
}

async fn put(app: &App, key: u64) {
    let put = KvCommand::Put(key.to_string(), ledger::event(key).into());
    let applied = app.log.propose(&put).await.expect("there are no faults");
    applied.expect("a put cannot fail");
}

/// Returns the mean latency of `request`. Each caller pauses for up to 12 ms before each call.
async fn mean_ms(
    cluster: &SimulatedCluster<App>,
    nodes: u64,
    request: impl AsyncFn(&App, u64),
) -> f64 {
    let caller = async |key| {
        let mut total = Duration::ZERO;
        for call in 0..CALLS {
            sleep(Duration::from_millis(ledger::key(key * CALLS + call) % 13)).await;
            let node = (key + call) % nodes;
            let started = Instant::now();
            cluster
                .call(node as usize, async |app| request(app, key).await)
                .await;
            total += started.elapsed();
        }

        total
    };

    let total: Duration = join_all((0..CALLERS).map(caller)).await.into_iter().sum();
    total.as_secs_f64() * 1e3 / (CALLERS * CALLS) as f64
}

/// Returns the medians of five seeds, for one node and for three.
pub fn run() -> Vec<Row> {
    let measure = |nodes: u64| {
        let rows = RefCell::new(Vec::new());
        Simulation::new(nodes as usize, setup).run(0..5, async |cluster| {
            sleep(Duration::from_secs(3)).await;
            mean_ms(cluster, nodes, append).await;
            let command = mean_ms(cluster, nodes, append).await;
            let put = mean_ms(cluster, nodes, put).await;
            let crashes = || (0..nodes as usize).map(ClusterFault::Crash);
            crashes().for_each(|crash| cluster.inject(crash));
            sleep(Duration::from_millis(10)).await;

            let restarted = Instant::now();
            crashes().for_each(|crash| cluster.heal(&crash));
            cluster
                .retry(async |app| app.ledgers.get(&0).append(ledger::event(0)).await)
                .await;

            rows.borrow_mut().push(row! {
                "nodes": nodes,
                "command_ms": command,
                "put_ms": put,
                "ratio": command / put,
                "restart_s": restarted.elapsed().as_secs_f64(),
            });
        });

        report::median(&rows.take())
    };

    vec![measure(1), measure(3)]
}
