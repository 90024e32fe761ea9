//! A check of the stored types, and a simulation of the shop on three nodes under random faults.

use std::collections::BTreeSet;
use std::time::Duration;

use greenroom::saga::{Aborted, StepError};
use greenroom::testkit::{ExternalService, Schema, Simulation};

use crate::cart::CartCalls;
use crate::order::{PAID, Step, Warehouse};
use crate::popularity::PopularityCalls;
use crate::shop;

/// A warehouse that records its calls. The simulation delays them, and loses some.
pub type FakeWarehouse = ExternalService<BTreeSet<String>>;

pub async fn record(warehouse: &FakeWarehouse, action: &str, order: &str) -> Result<(), StepError> {
    let call = format!("{action} {order}");
    warehouse
        .call(|calls| _ = calls.insert(call))
        .await
        .map_err(StepError::unknown)
}

impl Warehouse for FakeWarehouse {
    async fn call(&self, action: &str, order: Step) -> Result<(), StepError> {
        record(self, action, order.id()).await
    }
}

/// After a compatible change, update the file: GREENROOM_GOLDEN=write cargo test stored_data
#[test]
fn stored_data_stays_readable() {
    let setup = |cluster| shop::start(cluster, FakeWarehouse::new("warehouse"));
    Schema::new("schema.toml", setup).check();
}

#[test]
fn paid_order_ships_and_unpaid_one_is_released_under_random_faults() {
    let warehouse = FakeWarehouse::new("warehouse");
    let client = warehouse.clone();
    let simulation = Simulation::new(3, move |cluster| shop::start(cluster, client.clone()));

    // For more seeds: GREENROOM_SEEDS=100 cargo test
    simulation.service(&warehouse).run(0..2, async |sim| {
        let customers = async {
            for cart in ["ann", "bob"] {
                for request in ["1", "2", "3"] {
                    let add = async |shop: &shop::Shop| {
                        shop.carts
                            .get(cart)
                            .add("tea".into(), 1)
                            .request_id(request)
                            .await
                    };
                    sim.retry(add).await.unwrap();
                    tokio::time::sleep(Duration::from_millis(500)).await;
                }

                let summary = sim
                    .retry(async |shop| shop.carts.get(cart).checkout().await)
                    .await
                    .unwrap();
                assert_eq!(summary.items["tea"], 3);
            }

            let pay = async |shop: &shop::Shop| shop.orders.signal("ann", PAID, "1".into()).await;
            sim.retry(pay).await;
        };

        tokio::join!(biased; sim.inject_random_faults(Duration::from_secs(5)), customers);
        sim.settle().await;

        let shop = sim.node(0).await;
        assert_eq!(shop.orders.result("ann").await.unwrap(), Ok(()));

        // Bob has not paid, and an order waits for 15 minutes.
        sim.fast_forward(Duration::from_secs(16 * 60)).await;
        let unpaid = shop.orders.result("bob").await.unwrap();
        assert_eq!(unpaid, Err(Aborted::TimedOut("paid".into())));

        let calls = ["release bob", "reserve ann", "reserve bob", "ship ann"];
        let recorded = warehouse.inspect(BTreeSet::clone);
        assert_eq!(Vec::from_iter(recorded), calls);
        assert_eq!(shop.items.get("tea").total().await.unwrap(), 6);
    });
}
