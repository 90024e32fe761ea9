//! Deterministic simulation of a whole application: the simulator finds a double payment, and
//! shrinks the faults to the one that causes it.
//!
//! A shop on three nodes charges each order in a saga. Its step gives each attempt a new
//! idempotency key, so the bank cannot recognize a retry. That works until the bank executes a
//! charge and the shop does not learn of it. The fix is to send the key of the step.
//!
//! ```sh
//! cargo run -p greenroom-examples --example simulate_shop
//! ```
//!
//! A copy needs `greenroom` with the features `cluster` and `testkit`, and `tokio` with `macros`.

use std::collections::BTreeMap;
use std::panic::catch_unwind;
use std::time::Duration;

use greenroom::cluster::{Cluster, ClusterError};
use greenroom::saga::{SagaDefinition, Sagas, StepError};
use greenroom::testkit::{ExternalService, Simulation};
use tokio::time::sleep;

const SEEDS: u64 = 10;
const ORDERS: u32 = 10;

/// The orders that were charged, by idempotency key.
type Bank = ExternalService<BTreeMap<String, u32>>;

#[derive(Clone, Copy)]
enum Release {
    Buggy,
    Fixed,
}

/// Starts the application on a node. A real `main` would call this too.
async fn setup(cluster: Cluster, bank: Bank, release: Release) -> Result<Sagas<u32>, ClusterError> {
    let system = cluster.system().clone();
    let saga = SagaDefinition::<u32>::builder("order")
        .retriable("charge", [], async move |step| {
            let order = *step.input();
            let key = match release {
                Release::Buggy => format!("{:x}", system.random()),
                Release::Fixed => step.idempotency_key().to_string(),
            };

            bank.call(move |charges| {
                charges.insert(key, order);
            })
            .await
            .map_err(StepError::unknown)
        })
        .build()
        .expect("the saga is valid");

    cluster.sagas("orders", saga).await
}

/// In an application, this is a `#[test]`.
fn each_order_is_charged_once(release: Release) {
    let bank = Bank::new("bank");
    let client = bank.clone();
    let shop = Simulation::new(3, move |cluster| setup(cluster, client.clone(), release));

    shop.service(&bank).run(0..SEEDS, async |sim| {
        let orders = async {
            for order in 0..ORDERS {
                let id = order.to_string();
                let result = sim.retry(async |orders| orders.run(&id, order).await).await;
                assert_eq!(result, Ok(()));
                sleep(Duration::from_millis(500)).await;
            }
        };
        tokio::join!(sim.inject_random_faults(Duration::from_secs(5)), orders);

        // A request to the bank may still be on its way.
        sim.settle().await;
        let charges = bank.inspect(BTreeMap::len);
        assert!(
            charges == ORDERS as usize,
            "{charges} charges for {ORDERS} orders"
        );
    });
}

fn main() {
    let result = catch_unwind(|| each_order_is_charged_once(Release::Buggy));
    assert!(result.is_err(), "expected the simulator to find the bug");

    each_order_is_charged_once(Release::Fixed);
    println!("the fixed shop passes {SEEDS} seeds");
}
