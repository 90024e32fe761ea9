//! An order whose lines are reserved in parallel, and released if one is refused.

use std::collections::BTreeMap;
use std::time::Duration;

use greenroom::durable::{StepError, Task, TaskError};
use greenroom::prelude::*;
use greenroom::testkit::{ExternalService, Simulation};
use serde::{Deserialize, Serialize};

#[derive(Default, Clone, Serialize, Deserialize)]
struct Lines {
    is_placed: bool,
    open: usize,
    reservations: Vec<String>,
    is_refused: bool,
}

struct Order(Supplier);

#[entity(name = "orders", key = usize, state = Lines)]
impl Order {
    #[message]
    fn place(&self, quantities: Vec<u32>, ctx: &mut EntityContext<Self>) {
        if std::mem::replace(&mut ctx.state_mut().is_placed, true) {
            return;
        }

        ctx.state_mut().open = quantities.len();
        for (line, quantity) in quantities.into_iter().enumerate() {
            ctx.run(line).reserve(quantity).then().reserved();
        }
    }

    #[task(max_concurrent = 4)]
    async fn reserve(&self, quantity: u32, task: Task) -> Result<String, StepError> {
        self.0.reserve(quantity, task.idempotency_key).await
    }

    #[message]
    fn reserved(&self, reservation: Result<String, TaskError>, ctx: &mut EntityContext<Self>) {
        let lines = ctx.state_mut();
        lines.open -= 1;
        lines.is_refused |= reservation.is_err();
        lines.reservations.extend(reservation);

        if lines.is_refused {
            for reservation in std::mem::take(&mut lines.reservations) {
                ctx.run(&reservation).release(reservation);
            }
        }
    }

    #[task]
    async fn release(&self, reservation: String) -> Result<(), StepError> {
        self.0.release(reservation).await
    }

    #[message]
    fn lines(&self, ctx: &mut EntityContext<Self>) -> Lines {
        ctx.state().clone()
    }
}

// The rest is the test.

/// Has whether each reservation is still held, by its idempotency key.
#[derive(Clone)]
struct Supplier(ExternalService<BTreeMap<String, bool>>);

impl Supplier {
    async fn reserve(&self, quantity: u32, key: String) -> Result<String, StepError> {
        let call = self.0.call(move |held| {
            if quantity >= 10 {
                return Err(StepError::refused("out of stock"));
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
        async move { cluster.durable(move |_| Order(client.clone())).await }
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
                        sim.retry(async |it| it.get(&order).place(lines.clone()).await)
                            .await;
                    }
                    tokio::time::sleep(Duration::from_millis(500)).await;
                }
            };

            tokio::join!(biased; sim.inject_random_faults(Duration::from_secs(5)), orders);
            sim.settle().await;

            for order in 0..8 {
                let lines = sim.retry(async |it| it.get(&order).lines().await).await;
                let expected = if order % 2 == 1 { 0 } else { order + 1 };
                assert_eq!((lines.open, lines.reservations.len()), (0, expected));
            }

            let count =
                |is_held| supplier.inspect(|it| it.values().filter(|it| **it == is_held).count());
            assert_eq!([true, false].map(count), [16, 16]);
        });
}

#[test]
fn unit_test_sees_the_tasks_of_a_handler() {
    let order = Order(Supplier(ExternalService::new("unused")));
    let ctx = &mut EntityContext::<Order>::for_test(&1);
    order.place(vec![3, 4], ctx);
    assert!(ctx.cancel_task("0"));

    let tasks = ctx.take_tasks();
    assert!(matches!(&tasks[..], [(name, OrderCommand::Reserve { quantity: 4 })] if name == "1"));
    assert!(ctx.has_task("1") && !ctx.has_task("0"));
}
