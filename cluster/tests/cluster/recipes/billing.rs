//! Tests of the entity of the `billing` example.

#[path = "../../../../examples/recipes/billing/subscription.rs"]
mod subscription;

use std::collections::BTreeMap;
use std::time::Duration;

use greenroom::durable::StepError;
use greenroom::prelude::*;
use greenroom::testkit::{ExternalService, Simulation};

use subscription::{Plan, Subscription, SubscriptionCalls as _};

const DAY: Duration = Duration::from_hours(24);

/// A provider that records the requests by their idempotency keys, and declines Bob's card.
#[derive(Clone)]
struct Provider(ExternalService<BTreeMap<String, String>>);

impl Provider {
    async fn charge(&self, customer: String, key: String) -> Result<(), StepError> {
        self.call("charge", customer, key).await
    }

    async fn email(&self, customer: String, key: String) -> Result<(), StepError> {
        self.call("email", customer, key).await
    }

    async fn call(&self, action: &str, customer: String, key: String) -> Result<(), StepError> {
        let request = format!("{action} {customer}");
        let call = self
            .0
            .call(move |requests| requests.entry(key).or_insert(request) != "charge bob");
        let is_accepted = call.await.map_err(StepError::unknown)?;
        if !is_accepted {
            return Err(StepError::refused("declined"));
        }

        Ok(())
    }
}

#[test]
fn billing_charges_each_invoice_once_under_random_faults() {
    let provider = ExternalService::new("provider");
    let client = Provider(provider.clone());
    let setup = move |cluster: Cluster| {
        let client = client.clone();
        async move {
            cluster
                .durable(move |_| Subscription {
                    provider: client.clone(),
                    day: DAY,
                })
                .await
        }
    };

    Simulation::new(3, setup)
        .service(&provider)
        .run(0..1, async |sim| {
            for customer in ["ann", "bob"] {
                sim.retry(async |plans| plans.get(customer).open().await)
                    .await;
            }

            for days in [32, 3, 3, 26] {
                sim.fast_forward(days * DAY).await;
                sim.inject_random_faults(Duration::from_secs(2)).await;
                sim.settle().await;
            }

            for (customer, expected) in [
                (
                    "ann",
                    Plan {
                        is_active: true,
                        paid: vec![true; 2],
                    },
                ),
                (
                    "bob",
                    Plan {
                        is_active: false,
                        paid: vec![false],
                    },
                ),
            ] {
                assert_eq!(
                    sim.retry(async |plans| plans.get(customer).plan().await)
                        .await,
                    expected
                );
            }

            let count = |request| {
                provider
                    .inspect(|requests| requests.values().filter(|seen| *seen == request).count())
            };
            assert_eq!(
                ["charge ann", "charge bob", "email bob"].map(count),
                [2, 3, 3]
            );
        });
}

#[test]
fn next_invoice_does_not_cancel_a_pending_charge() {
    let subscription = Subscription {
        provider: Provider(ExternalService::new("unused")),
        day: DAY,
    };
    let ctx = &mut EntityContext::<Subscription>::for_test("ann");
    subscription.bill(ctx);
    subscription.bill(ctx);
    assert_eq!(ctx.take_tasks().len(), 2);
}
