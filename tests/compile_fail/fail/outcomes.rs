//! An outcome goes through `then` to a handler that takes a `Result<T, TaskError>`.

#![allow(unused)]

use greenroom::durable::{EntityContext, StepError, TaskError, entity};

struct Invoice;

#[entity(name = "invoices", state = u64)]
impl Invoice {
    #[task]
    async fn charge(&self) -> Result<u64, StepError> {
        Ok(0)
    }

    #[message]
    fn charged(&self, receipt: Result<u64, TaskError>) {}

    fn unmarked(&self, receipt: Result<u64, TaskError>) {}

    #[message]
    fn plain(&self, receipt: u64) {}

    #[message]
    fn wrong_error(&self, receipt: Result<u64, StepError>) {}

    #[message]
    async fn pay(&self, ctx: &mut EntityContext<Self>) {
        ctx.run("payment").charge().await;
        ctx.run("payment").charge().charged();
        ctx.run("payment").charge().then(|receipt| ());
        ctx.run("payment").charge().then().unmarked();
        ctx.run("payment").charge().then().plain();
        ctx.send::<Self>("other").plain(1).then().charged();
    }
}

fn main() {}
