//! Monthly billing. A declined card is tried three times, with an email after each.

use std::collections::BTreeMap;
use std::time::Duration;

use greenroom::durable::{Schedule, StepError, Task, TaskError};
use greenroom::prelude::*;
use greenroom::testkit::{ExternalService, Simulation};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

struct Subscription(Provider);

/// The state is the number of paid invoices.
#[entity(name = "subscriptions", state = u32)]
impl Subscription {
    #[message]
    fn open(&self, ctx: &mut EntityContext<Self>) {
        let monthly = Schedule::after(30 * DAY).every(30 * DAY);
        ctx.set_timer("bill", monthly).collect(1);
    }

    #[message]
    fn collect(&self, round: u32, ctx: &mut EntityContext<Self>) {
        let customer = ctx.key().clone();
        ctx.run("charge").charge(customer).then().charged(round);
    }

    #[task]
    async fn charge(&self, customer: String, task: Task) -> Result<(), StepError> {
        self.0.call("charge", customer, task.idempotency_key).await
    }

    #[message]
    fn charged(&self, round: u32, outcome: Result<(), TaskError>, ctx: &mut EntityContext<Self>) {
        if outcome.is_ok() {
            *ctx.state_mut() += 1;
        } else if ctx.has_timer("bill") {
            ctx.run(format!("email {round}")).email(ctx.key().clone());
            let later = Schedule::after(3 * DAY);
            match round {
                ..3 => ctx.set_timer("dunning", later).collect(round + 1),
                _ => self.cancel(ctx),
            }
        }
    }

    #[task]
    async fn email(&self, customer: String, task: Task) -> Result<(), StepError> {
        self.0.call("email", customer, task.idempotency_key).await
    }

    #[message]
    fn cancel(&self, ctx: &mut EntityContext<Self>) {
        ctx.cancel_timer("bill");
        ctx.cancel_timer("dunning");
    }

    #[message]
    fn plan(&self, ctx: &mut EntityContext<Self>) -> (bool, u32) {
        (ctx.has_timer("bill"), *ctx.state())
    }
}

// The rest is the test.

/// Has the requests by their idempotency keys, and declines Bob's card.
#[derive(Clone)]
struct Provider(ExternalService<BTreeMap<String, String>>);

impl Provider {
    async fn call(&self, action: &str, customer: String, key: String) -> Result<(), StepError> {
        let request = format!("{action} {customer}");
        let call = self
            .0
            .call(move |it| it.entry(key).or_insert(request) != "charge bob");
        let is_accepted = call.await.map_err(StepError::unknown)?;
        is_accepted
            .then_some(())
            .ok_or_else(|| StepError::refused("declined"))
    }
}

#[test]
fn billing_charges_each_invoice_once_under_random_faults() {
    let provider = ExternalService::new("provider");
    let client = Provider(provider.clone());
    let setup = move |cluster: Cluster| {
        let client = client.clone();
        async move { cluster.durable(move |_| Subscription(client.clone())).await }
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
            for (customer, expected) in [("ann", (true, 2)), ("bob", (false, 0))] {
                assert_eq!(
                    sim.retry(async |it| it.get(customer).plan().await).await,
                    expected
                );
            }
            let count =
                |request| provider.inspect(|it| it.values().filter(|it| *it == request).count());
            assert_eq!(
                ["charge ann", "charge bob", "email bob"].map(count),
                [2, 3, 3]
            );
        });
}
