//! An outcome goes through `then` to a handler that takes a `TaskOutcome<T>`.

#![allow(unused)]

use greenroom::durable::{EntityContext, StepError, TaskError, TaskOutcome, entity};

struct Invoice;

#[entity(name = "invoices", state = u64)]
impl Invoice {
    #[task]
    async fn charge(&self) -> Result<u64, StepError> {
        Ok(0)
    }

    #[message]
    fn charged(&self, receipt: TaskOutcome<u64>) {}

    fn unmarked(&self, receipt: TaskOutcome<u64>) {}

    #[message]
    fn plain(&self, receipt: u64) {}

    #[message]
    fn wrong_error(&self, receipt: Result<u64, TaskError>) {}

    #[message]
    async fn pay(&self, ctx: &mut EntityContext<Self>) {
        ctx.run().charge().await;
        ctx.run().charge().charged();
        ctx.run().charge().then(|receipt| ());
        ctx.run().charge().then().unmarked();
        ctx.run().charge().then().plain();
        ctx.send::<Self>("other").plain(1).then().charged();
    }
}

fn main() {}
