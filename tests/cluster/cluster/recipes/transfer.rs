//! Tests of the entity of the `transfer` example.

#[path = "../../../../examples/recipes/transfer/account.rs"]
mod account;

use std::time::Duration;

use greenroom::prelude::*;
use greenroom::testkit::Simulation;

use account::{Account, AccountCalls as _};

#[test]
fn refused_transfer_is_refunded_once_under_random_faults() {
    let setup = async |cluster: Cluster| cluster.durable(|_| Account).await;
    Simulation::new(3, setup).run(0..2, async |sim| {
        for name in ["ann", "bob"] {
            sim.retry(async |accounts| accounts.get(name).open(100).await)
                .await;
        }

        let payments = async {
            for (id, to) in ["bob", "cy"].repeat(5).into_iter().enumerate() {
                let pay = sim.retry(async |accounts| {
                    accounts
                        .get("ann")
                        .pay(to.into(), 5)
                        .request_id(id.to_string())
                        .await
                });
                assert_eq!(pay.await, Ok(()));

                tokio::time::sleep(Duration::from_millis(400)).await;
            }
        };

        tokio::join!(biased; sim.inject_random_faults(Duration::from_secs(5)), payments);
        sim.settle().await;

        for (name, expected) in [("ann", Some(75)), ("bob", Some(125)), ("cy", None)] {
            assert_eq!(
                sim.retry(async |accounts| accounts.get(name).balance().await)
                    .await,
                expected
            );
        }
    });
}
