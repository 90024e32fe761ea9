//! Tests of the entity of the `billing` example.

#[path = "../../../../examples/recipes/billing/subscription.rs"]
mod subscription;

use std::collections::BTreeMap;
use std::time::Duration;

use greenroom::durable::StepError;
use greenroom::prelude::*;
use greenroom::testkit::{ExternalService, ServiceError, SimulatedCluster, Simulation};
use greenroom::unstable::cluster::ClusterExt;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use subscription::{Invoice, Subscription, SubscriptionCalls as _};

const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_hours(24);
const MONTH: Duration = Duration::from_hours(30 * 24);

/// Their timers are one second apart.
const CUSTOMERS: [&str; 8] = ["ann", "bea", "cy", "di", "ed", "flo", ERASED, DECLINED];

/// A customer who is deleted around the time of their first charge.
const ERASED: &str = "gus";

const DECLINED: &str = "hal";

type Sim = SimulatedCluster<DurableEntities<Subscription>>;

#[derive(Debug, Default, Clone, PartialEq)]
struct Books {
    /// How often each invoice of each customer has been charged.
    charges: BTreeMap<(String, usize), u32>,
    emails: BTreeMap<String, u32>,
}

#[derive(Clone)]
struct Provider(ExternalService<Books>);

impl Provider {
    async fn charge(&self, customer: String, invoice: usize, key: String) -> Result<(), StepError> {
        // Every other charge takes longer than the client waits.
        let duration = (1 + 2 * (customer.len() % 2) as u32) * SECOND;
        let charge = self.0.call_with_key(&key, duration, move |books| {
            let is_accepted = customer != DECLINED;
            if is_accepted {
                *books.charges.entry((customer, invoice)).or_default() += 1;
            }
            is_accepted
        });

        match timeout(2 * SECOND, charge)
            .await
            .map_err(StepError::unknown)?
        {
            Ok(true) => Ok(()),
            Ok(false) => Err(StepError::confirmed_refusal("declined")),
            // As `?` treats a 4xx response that has passed through a pipeline.
            Err(error @ ServiceError::InProgress) => Err(StepError::refused(error)),
            Err(error) => Err(StepError::unknown(error)),
        }
    }

    async fn email(&self, customer: String) -> Result<(), StepError> {
        let send = self
            .0
            .call(|books| *books.emails.entry(customer).or_default() += 1);
        send.await.map_err(StepError::unknown)
    }

    fn books(&self) -> Books {
        self.0.inspect(Books::clone)
    }
}

/// Skips to shortly before the ticks that begin at `first_tick`, and runs them under random faults.
async fn bill_under_faults(sim: &Sim, first_tick: Instant) {
    let skipped = first_tick - Instant::now() - 8 * SECOND;
    sim.fast_forward(skipped).await;

    sleep_until(first_tick).await;
    sim.inject_random_faults(10 * SECOND).await;
}

/// Acts as the operator, who discards the outcome of a charge that has outlived its customer.
async fn discard_parked_outcomes(sim: &Sim) -> ! {
    loop {
        sleep(SECOND).await;
        let Ok(runtime) = sim.cluster(0).await.entity_runtime().await else {
            continue;
        };

        // After an error, the next round tries again.
        for outcome in runtime.parked(10).await.unwrap_or_default() {
            assert_eq!(outcome.to, format!("subscriptions/{ERASED}"));
            drop(runtime.discard_parked(&outcome.id).await);
        }
    }
}

/// Runs the later rounds of the invoices whose charges were refused.
async fn finish_rounds(sim: &Sim) {
    for _ in 0..2 {
        sim.settle().await;
        sim.fast_forward(3 * DAY + 60 * SECOND).await;
    }
    sim.settle().await;
}

/// Checks that each of the first `months` invoices is charged once, and that the entities know it.
async fn check(sim: &Sim, provider: &Provider, months: usize) {
    let books = provider.books();
    for customer in CUSTOMERS {
        let charges = (0..months).map(|invoice| books.charges.get(&(customer.into(), invoice)));
        let charges: Vec<_> = charges.map(|count| count.copied().unwrap_or(0)).collect();
        let plan = sim
            .retry(async |plans| plans.get(customer).plan().await)
            .await;

        let (invoices, is_charged_rightly) = match customer {
            ERASED => (vec![], charges.iter().sum::<u32>() <= 1),
            DECLINED => (vec![Invoice::Open], charges == vec![0; months]),
            _ => (vec![Invoice::Paid; months], charges == vec![1; months]),
        };
        assert!(
            is_charged_rightly,
            "{customer} was charged {charges:?} times"
        );
        assert_eq!(plan.invoices, invoices, "{customer}");
    }

    let emails = books.emails.get(DECLINED).copied();
    assert!(emails <= Some(3), "{emails:?} reminders in three rounds");
}

#[test]
fn billing_charges_each_invoice_once_under_random_faults() {
    let provider = Provider(ExternalService::new("provider"));
    let client = provider.clone();
    let setup = async move |cluster: Cluster| {
        let client = client.clone();
        let subscription = move |_: &String| Subscription {
            provider: client.clone(),
            day: DAY,
        };
        cluster.durable(subscription).await
    };

    let simulation = Simulation::new(3, setup.clone()).service(&provider.0);
    simulation.repeat_every(0).run(0..1, async |sim| {
        let opened_at = Instant::now();
        for customer in CUSTOMERS {
            sim.retry(async |plans| plans.get(customer).open().await)
                .await;
            sleep(SECOND).await;
        }

        // The first month has a deployment and a deletion.
        let first_tick = opened_at + MONTH;
        let offset = (sim.seed() % 10) as u32 * SECOND;
        let deploy = async {
            sleep_until(first_tick + offset).await;
            sim.rolling_restart(setup.clone()).await;
        };
        let erase = async {
            sleep_until(first_tick + 5 * SECOND + offset / 2).await;
            sim.retry(async |plans| plans.get(ERASED).erase().await)
                .await;
        };
        tokio::join!(biased; bill_under_faults(sim, first_tick), deploy, erase);
        tokio::select! {
            biased;
            () = sim.settle() => {}
            never = discard_parked_outcomes(sim) => never,
        }
        finish_rounds(sim).await;
        check(sim, &provider, 1).await;

        // The second month is lost in a restore.
        let backup = sim.backup().await;
        bill_under_faults(sim, first_tick + MONTH).await;
        finish_rounds(sim).await;
        sim.restore(&backup).await;

        sleep(10 * SECOND).await;
        let plan = sim.retry(async |plans| plans.get("ann").plan().await).await;
        assert_eq!(plan.invoices, [Invoice::Paid], "no timer fires by itself");

        sim.cluster(0).await.resume_tasks().await.unwrap();
        sim.inject_random_faults(3 * SECOND).await;
        finish_rounds(sim).await;
        check(sim, &provider, 2).await;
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
