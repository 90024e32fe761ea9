//! Tests of the entity of the `line_items` example.

#[path = "../../../../examples/recipes/line_items/order.rs"]
mod order;

use std::collections::BTreeMap;
use std::time::Duration;

use greenroom::durable::StepError;
use greenroom::prelude::*;
use greenroom::testkit::{ExternalService, Simulation};

use order::{Order, OrderCalls as _, OrderCommand};

/// A supplier that records whether each reservation is still held, by its idempotency key.
#[derive(Clone)]
struct Supplier(ExternalService<BTreeMap<String, bool>>);

impl Supplier {
    async fn reserve(&self, quantity: u32, key: String) -> Result<String, StepError> {
        let call = self.0.call(move |held| {
            if quantity >= 10 {
                return Err(StepError::confirmed_refusal("out of stock"));
            }
            held.entry(key.clone()).or_insert(true);
            Ok(key)
        });
        call.await.map_err(StepError::unknown)?
    }

    async fn release(&self, key: String) -> Result<(), StepError> {
        let call = self
            .0
            .call(move |held| assert!(held.insert(key, false).is_some()));
        call.await.map_err(StepError::unknown)
    }
}

#[test]
fn order_releases_exactly_its_reserved_lines_under_random_faults() {
    let supplier = ExternalService::new("supplier");
    let client = Supplier(supplier.clone());
    let setup = move |cluster: Cluster| {
        let client = client.clone();
        async move {
            cluster
                .durable(move |_| Order {
                    supplier: client.clone(),
                })
                .await
        }
    };

    Simulation::new(3, setup)
        .service(&supplier)
        .run(0..2, async |sim| {
            let orders = async {
                for order in 0..8 {
                    // One line of each odd order is out of stock.
                    let mut lines = vec![1; order + 1];
                    lines[order / 2] += 9 * (order as u32 % 2);

                    for _repeat in 0..2 {
                        sim.retry(async |orders| orders.get(&order).place(lines.clone()).await)
                            .await;
                    }
                    tokio::time::sleep(Duration::from_millis(500)).await;
                }
            };

            tokio::join!(biased; sim.inject_random_faults(Duration::from_secs(5)), orders);
            sim.settle().await;

            for order in 0..8 {
                let lines = sim
                    .retry(async |orders| orders.get(&order).lines().await)
                    .await;
                let expected = if order % 2 == 1 { 0 } else { order + 1 };
                assert_eq!((lines.open, lines.reservations.len()), (0, expected));
            }

            let count = |is_held| {
                supplier.inspect(|held| held.values().filter(|state| **state == is_held).count())
            };
            assert_eq!([true, false].map(count), [16, 16]);
        });
}

#[test]
fn unit_test_sees_the_tasks_of_a_handler() {
    let order = Order {
        supplier: Supplier(ExternalService::new("unused")),
    };
    let ctx = &mut EntityContext::<Order>::for_test(&1);
    order.place(vec![3, 4], ctx);
    assert!(ctx.cancel_task("0"));

    let tasks = ctx.take_tasks();
    assert!(
        matches!(&tasks[..], [(Some(name), OrderCommand::Reserve { quantity: 4 })] if name == "1")
    );
    assert!(ctx.has_task("1") && !ctx.has_task("0"));
}
