//! [`Subscription`]: an entity that charges a customer every month.

use std::time::Duration;

use greenroom::durable::{Schedule, StepError, Task, TaskError};
use greenroom::prelude::*;
use serde::{Deserialize, Serialize};

use super::Provider;

/// How many declined charges of one invoice end the subscription.
const MAX_ROUNDS: u32 = 3;

pub struct Subscription {
    pub provider: Provider,
    /// The length of a day, so that a demonstration need not take months.
    pub day: Duration,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    pub is_active: bool,
    /// Whether each invoice has been paid.
    pub paid: Vec<bool>,
}

/// The state records whether each invoice has been paid. The key is the customer.
#[entity(pub, name = "subscriptions", state = Vec<bool>)]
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
        ctx.state_mut().push(false);
        self.collect(invoice, 1, ctx);
    }

    #[message]
    fn collect(&self, invoice: usize, round: u32, ctx: &mut EntityContext<Self>) {
        let customer = ctx.key().clone();

        // A task cancels the pending task of the same name. It is named after its invoice, so that
        // it does not cancel the charge of an earlier invoice that is still being retried.
        ctx.run(invoice)
            .charge(customer)
            .then()
            .charged(invoice, round);
    }

    /// An outage is retried with the same idempotency key. Only a declined card fails the task.
    #[task]
    async fn charge(&self, customer: String, task: Task) -> Result<(), StepError> {
        self.provider.charge(customer, task.idempotency_key).await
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

        let customer = ctx.key().clone();
        let name = format!("reminder {round} of invoice {invoice}");
        ctx.run(&name).email(customer);

        if round < MAX_ROUNDS {
            let later = Schedule::after(3 * self.day);
            ctx.set_timer(&name, later).collect(invoice, round + 1);
        } else {
            self.cancel(ctx);
        }
    }

    #[task]
    async fn email(&self, customer: String, task: Task) -> Result<(), StepError> {
        self.provider.email(customer, task.idempotency_key).await
    }

    /// Stops issuing invoices. Those that have been issued are still collected.
    #[message]
    fn cancel(&self, ctx: &mut EntityContext<Self>) {
        ctx.cancel_timer("bill");
    }

    #[message]
    fn plan(&self, ctx: &mut EntityContext<Self>) -> Plan {
        Plan {
            is_active: ctx.has_timer("bill"),
            paid: ctx.state().clone(),
        }
    }
}
