//! Monthly billing. A declined card is tried three times, with an email after each.

use std::collections::BTreeMap;
use std::time::Duration;

use greenroom::durable::{Schedule, StepError, Task, TaskError};
use greenroom::prelude::*;
use greenroom::testkit::{ExternalService, Simulation};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

struct Subscription(Provider);

/// The state has whether each invoice is paid.
#[entity(name = "subscriptions", state = Vec<bool>)]
impl Subscription {
    #[message]
    fn open(&self, ctx: &mut EntityContext<Self>) {
        let monthly = Schedule::after(30 * DAY).every(30 * DAY);
        ctx.set_timer("bill", monthly).bill();
    }

    #[message]
    fn bill(&self, ctx: &mut EntityContext<Self>) {
        self.collect(ctx.state().len(), 1, ctx);
        ctx.state_mut().push(false);
    }

    #[message]
    fn collect(&self, invoice: usize, round: u32, ctx: &mut EntityContext<Self>) {
        // With one name for all, this would cancel an earlier charge that is still retried.
        let charge = ctx.run(invoice).charge(ctx.key().clone());
        charge.then().charged(invoice, round);
    }

    #[task]
    async fn charge(&self, customer: String, task: Task) -> Result<(), StepError> {
        self.0.call("charge", customer, task.idempotency_key).await
    }

    #[message]
    fn charged(
        &self,
        invoice: usize,
        round: u32,
        outcome: Result<(), TaskError>,
        ctx: &mut EntityContext<Self>,
    ) {
        if outcome.is_ok() {
            ctx.state_mut()[invoice] = true;
            return;
        }

        let name = format!("reminder {round} of invoice {invoice}");
        ctx.run(&name).email(ctx.key().clone());

        let later = Schedule::after(3 * DAY);
        match round {
            ..3 => ctx.set_timer(&name, later).collect(invoice, round + 1),
            _ => self.cancel(ctx),
        }
    }

    #[task]
    async fn email(&self, customer: String, task: Task) -> Result<(), StepError> {
        self.0.call("email", customer, task.idempotency_key).await
    }

    /// Invoices that have been issued are still collected.
    #[message]
    fn cancel(&self, ctx: &mut EntityContext<Self>) {
        ctx.cancel_timer("bill");
    }

    #[message]
    fn plan(&self, ctx: &mut EntityContext<Self>) -> (bool, Vec<bool>) {
        (ctx.has_timer("bill"), ctx.state().clone())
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

            for (customer, expected) in [
                ("ann", (true, vec![true; 2])),
                ("bob", (false, vec![false])),
            ] {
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

#[test]
fn next_invoice_does_not_cancel_a_pending_charge() {
    let subscription = Subscription(Provider(ExternalService::new("unused")));
    let ctx = &mut EntityContext::<Subscription>::for_test("ann");
    subscription.bill(ctx);
    subscription.bill(ctx);
    assert_eq!(ctx.take_tasks().len(), 2);
}
