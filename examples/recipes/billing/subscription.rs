//! [`Subscription`]: an entity that charges a customer every month.

use std::time::Duration;

use greenroom::durable::{Schedule, StepError, Task, TaskOutcome};
use greenroom::prelude::*;
use serde::{Deserialize, Serialize};

use super::Provider;

/// How many refused charges of one invoice end the subscription.
const MAX_ROUNDS: u32 = 3;

pub struct Subscription {
    pub provider: Provider,
    /// The length of a day, so that a demonstration need not take months.
    pub day: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum Invoice {
    Open,
    Paid,
    /// The customer may have been charged, so a person must look that up.
    InDoubt,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    pub is_active: bool,
    pub invoices: Vec<Invoice>,
}

/// The key is the customer.
#[entity(pub, name = "subscriptions", state = Vec<Invoice>)]
impl Subscription {
    #[message]
    fn open(&self, ctx: &mut EntityContext<Self>) {
        let month = 30 * self.day;
        let monthly = Schedule::after(month).every(month);
        ctx.set_timer("bill", monthly).bill();
    }

    /// Issues the next invoice and starts to collect it.
    #[message]
    pub fn bill(&self, ctx: &mut EntityContext<Self>) {
        let invoice = ctx.state().len();
        ctx.state_mut().push(Invoice::Open);
        self.collect(invoice, 1, ctx);

        // A month without its tick may have been charged by a cluster whose data is lost.
        let missed = ctx.tick().map_or(0, |tick| tick.missed);
        ctx.state_mut()
            .extend((0..missed).map(|_| Invoice::InDoubt));
    }

    #[message]
    fn collect(&self, invoice: usize, round: u32, ctx: &mut EntityContext<Self>) {
        let charge = ctx.run().charge(ctx.key().clone(), invoice);
        charge.then().charged(invoice, round);
    }

    /// Any error but a declined card, even a 401, is retried with the same idempotency key.
    #[task]
    async fn charge(&self, customer: String, invoice: usize, task: Task) -> Result<(), StepError> {
        let key = task.idempotency_key;
        self.provider.charge(customer, invoice, key).await
    }

    #[message]
    fn charged(
        &self,
        invoice: usize,
        round: u32,
        outcome: TaskOutcome<()>,
        ctx: &mut EntityContext<Self>,
    ) {
        match outcome {
            TaskOutcome::Done(()) => ctx.state_mut()[invoice] = Invoice::Paid,
            // Only now is it safe to try again with a new key.
            TaskOutcome::Refused(_) => self.remind(invoice, round, ctx),
            TaskOutcome::Unknown(_) => ctx.state_mut()[invoice] = Invoice::InDoubt,
        }
    }

    fn remind(&self, invoice: usize, round: u32, ctx: &mut EntityContext<Self>) {
        ctx.run().email(ctx.key().clone());

        if round < MAX_ROUNDS {
            let later = Schedule::after(3 * self.day);
            ctx.set_timer(invoice, later).collect(invoice, round + 1);
        } else {
            self.cancel(ctx);
        }
    }

    /// The mail server has no idempotency keys, so a reminder is sent at most once.
    #[task(max_attempts = 1)]
    async fn email(&self, customer: String) -> Result<(), StepError> {
        self.provider.email(customer).await
    }

    /// Stops issuing invoices. Those that have been issued are still collected.
    #[message]
    fn cancel(&self, ctx: &mut EntityContext<Self>) {
        ctx.cancel_timer("bill");
    }

    /// Forgets the customer. A charge that has started still runs, and its outcome is parked.
    #[message]
    fn erase(&self, ctx: &mut EntityContext<Self>) {
        ctx.delete();
    }

    #[message]
    fn plan(&self, ctx: &mut EntityContext<Self>) -> Plan {
        Plan {
            is_active: ctx.has_timer("bill"),
            invoices: ctx.state().clone(),
        }
    }
}
