//! Sharded entities under random faults.

use std::cell::Cell;
use std::time::Duration;

use greenroom::testkit::{for_seeds, run_cluster};
use tokio::time::{Instant, sleep};

use super::bank::{NODES, Nodes};

#[test]
fn acknowledged_deposits_survive_random_faults() {
    for_seeds(0..2, |seed| {
        run_cluster(seed, async |cluster| {
            let nodes = Nodes::start(cluster).await;
            let start_time = Instant::now();
            let (acknowledged, unknown) = (Cell::new(0), Cell::new(0));
            let client = async |name: &str| {
                let mut account = 0;
                while start_time.elapsed() < Duration::from_secs(60) {
                    account = (account + 1) % 20;
                    let unknown_attempts = nodes.deposit(name, account).await;
                    acknowledged.set(acknowledged.get() + 1);
                    unknown.set(unknown.get() + unknown_attempts);
                    sleep(Duration::from_millis(50)).await;
                }
            };
            let clients = futures::future::join_all(NODES.map(client));
            let faults = cluster.inject_random_faults(Duration::from_secs(60), &NODES[..2]);
            let run = futures::future::join(faults, clients);
            let run_timeout = Duration::from_secs(120);
            let run = tokio::time::timeout(run_timeout, run).await;
            run.expect("the clients finish once the faults end");
            let sum: u64 = (0..20).map(|id| nodes.bank.balance(id)).sum();
            let (acknowledged, unknown) = (acknowledged.get(), unknown.get());
            assert!(
                (acknowledged..=acknowledged + unknown).contains(&sum),
                "sum is {sum}, but {acknowledged} deposits were acknowledged and {unknown} unknown"
            );
            assert!(
                acknowledged > 100,
                "only {acknowledged} deposits in two minutes"
            );
        });
    });
}
