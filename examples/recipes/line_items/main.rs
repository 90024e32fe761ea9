//! An order whose lines are reserved in parallel, with one task for each. If the supplier refuses
//! a line, the other lines are released.
//!
//! The entity is in `order.rs`. This file runs it on one node, and places two orders. One line of
//! the second is out of stock.
//!
//! ```sh
//! cargo run -p greenroom-examples --example line_items
//! ```
//!
//! A copy needs `greenroom` with the feature `cluster`, `tokio` with `macros` and
//! `rt-multi-thread`, `serde` with `derive`, and `tempfile`.

mod order;

use std::collections::BTreeSet;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use greenroom::durable::StepError;
use greenroom::prelude::*;
use tokio::sync::Mutex;
use tokio::time::sleep;

use order::{Order, OrderCalls as _};

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A stand-in for the client of a supplier, who can deliver fewer than ten of each article.
#[derive(Clone, Default)]
struct Supplier {
    reservations: Arc<Mutex<BTreeSet<String>>>,
}

impl Supplier {
    /// Returns the ID of the reservation. That is the idempotency key, so a repeated request
    /// reserves nothing more.
    async fn reserve(&self, quantity: u32, idempotency_key: String) -> Result<String, StepError> {
        if quantity >= 10 {
            return Err(StepError::confirmed_refusal("out of stock"));
        }

        let mut reservations = self.reservations.lock().await;
        reservations.insert(idempotency_key.clone());
        Ok(idempotency_key)
    }

    async fn release(&self, reservation: String) -> Result<(), StepError> {
        self.reservations.lock().await.remove(&reservation);
        Ok(())
    }

    async fn reservation_count(&self) -> usize {
        self.reservations.lock().await.len()
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let data = tempfile::tempdir()?;
    let system = System::new("shop");
    let cluster = Cluster::builder()
        .data_dir(data.path())
        .start(&system)
        .await?;

    let supplier = Supplier::default();
    let client = supplier.clone();
    let orders = cluster
        .durable(move |_| Order {
            supplier: client.clone(),
        })
        .await?;

    let in_stock = orders.get(&1);
    let out_of_stock = orders.get(&2);
    in_stock.place(vec![1, 2, 3]).await?;
    out_of_stock.place(vec![1, 50, 3]).await?;

    while in_stock.lines().await?.open > 0 || out_of_stock.lines().await?.open > 0 {
        sleep(POLL_INTERVAL).await;
    }

    assert_eq!(in_stock.lines().await?.reservations.len(), 3);
    assert!(out_of_stock.lines().await?.is_refused);
    println!("order 1 has reserved its 3 lines, and a line of order 2 was refused");

    // The releases are tasks, which may still be running.
    while supplier.reservation_count().await > 3 {
        sleep(POLL_INTERVAL).await;
    }

    assert_eq!(supplier.reservation_count().await, 3);
    println!("the supplier holds only the reservations of order 1");

    Ok(system.shutdown().await?)
}
