//! Entities while everything goes wrong.

use std::cell::Cell;
use std::time::Duration;

use greenroom::testkit::{for_seeds, run_cluster};
use tokio::time::{Instant, sleep};

use super::bank::{NODES, Nodes};

#[test]
fn no_deposit_that_was_acknowledged_is_lost_in_any_storm() {
    for_seeds(0..6, |seed| {
        run_cluster(seed, async |cluster| {
            let nodes = Nodes::start(cluster).await;
            let begun = Instant::now();
            let (done, unknown) = (Cell::new(0), Cell::new(0));
            let client = async |name: &str| {
                let mut account = 0;
                while begun.elapsed() < Duration::from_secs(60) {
                    account = (account + 1) % 20;
                    let lost = nodes.deposit(name, account).await;
                    done.set(done.get() + 1);
                    unknown.set(unknown.get() + lost);
                    sleep(Duration::from_millis(50)).await;
                }
            };
            let clients = futures::future::join_all(NODES.map(client));
            let storm = cluster.storm(Duration::from_secs(60), &NODES[..2]);
            let both = futures::future::join(storm, clients);
            let most = Duration::from_secs(120);
            let both = tokio::time::timeout(most, both).await;
            both.expect("all goes on when the storm is over");
            let sum: u64 = (0..20).map(|it| nodes.bank.balance(it)).sum();
            let (done, unknown) = (done.get(), unknown.get());
            assert!(
                (done..=done + unknown).contains(&sum),
                "{done} to {unknown} more, not {sum}"
            );
            assert!(done > 100, "only {done} deposits in two minutes");
        });
    });
}
