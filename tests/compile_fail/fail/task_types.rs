//! The timeout and the arguments of a task, and the handler of its outcome, are typed.

#![allow(unused)]

use greenroom::durable::{EntityContext, EntityRef, StepError, TaskOutcome, entity};

struct Invoice;

#[entity(name = "invoices", state = u64)]
impl Invoice {
    #[task(attempt_timeout = 5 * 60)]
    async fn charge(&self, cents: u64) -> Result<String, StepError> {
        Ok(String::new())
    }

    #[message]
    fn counted(&self, count: TaskOutcome<u64>) {}

    #[message]
    fn wrong_argument(&self, ctx: &mut EntityContext<Self>) {
        ctx.run().charge("five");
    }

    #[message]
    fn wrong_handler(&self, ctx: &mut EntityContext<Self>) {
        ctx.run().charge(5).then().counted();
    }
}

fn start_from_outside(invoice: EntityRef<Invoice>) {
    invoice.charge(5);
}

fn main() {}
