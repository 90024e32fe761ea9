//! Monthly billing with a timer and tasks. A declined card is tried three times, three days apart,
//! with an email after each attempt. Then the subscription is canceled.
//!
//! The entity is in `subscription.rs`. This file runs it on one node, where a day lasts 50 ms. Ann
//! pays her invoice, and Bob's card is declined.
//!
//! ```sh
//! cargo run -p greenroom-examples --example billing
//! ```
//!
//! A copy needs `greenroom` with the feature `cluster`, `tokio` with `macros` and
//! `rt-multi-thread`, `serde` with `derive`, and `tempfile`.

mod subscription;

use std::error::Error;
use std::time::Duration;

use greenroom::durable::StepError;
use greenroom::prelude::*;
use tokio::time::sleep;

use subscription::{Invoice, Subscription, SubscriptionCalls as _};

const DAY: Duration = Duration::from_millis(50);

/// A stand-in for the client of a payment provider. A real client would send the idempotency key,
/// so that the provider executes a repeated request only once.
struct Provider;

impl Provider {
    async fn charge(
        &self,
        customer: String,
        invoice: usize,
        _idempotency_key: String,
    ) -> Result<(), StepError> {
        if customer == "bob" {
            println!("the card of {customer} is declined");
            // The provider has looked up the key, so no attempt has charged the card.
            return Err(StepError::confirmed_refusal("declined"));
        }

        println!("the card of {customer} is charged for invoice {invoice}");
        Ok(())
    }

    async fn email(&self, customer: String) -> Result<(), StepError> {
        println!("{customer} gets a reminder");
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let data = tempfile::tempdir()?;
    let system = System::new("billing");
    let cluster = Cluster::builder()
        .data_dir(data.path())
        .start(&system)
        .await?;
    let subscriptions = cluster
        .durable(|_| Subscription {
            provider: Provider,
            day: DAY,
        })
        .await?;

    let ann = subscriptions.get("ann");
    let bob = subscriptions.get("bob");
    ann.open().await?;
    bob.open().await?;

    while !ann.plan().await?.invoices.contains(&Invoice::Paid) || bob.plan().await?.is_active {
        sleep(DAY).await;
    }

    assert!(ann.plan().await?.is_active);
    assert!(!bob.plan().await?.invoices.contains(&Invoice::Paid));
    println!("ann has paid, and the subscription of bob is canceled");

    Ok(system.shutdown().await?)
}
