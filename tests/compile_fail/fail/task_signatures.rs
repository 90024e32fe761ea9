//! A task is async, returns a `Result`, has no context, and takes only the known arguments.

#![allow(unused)]

use greenroom::durable::{EntityContext, StepError, Task, entity};

struct Invoice;

#[entity(name = "invoices", state = u64)]
impl Invoice {
    #[task(retries = 3)]
    async fn unknown_argument(&self) -> Result<u64, StepError> {
        Ok(0)
    }

    #[task(max_attempts = 3, max_attempts = 4)]
    async fn repeated_argument(&self) -> Result<u64, StepError> {
        Ok(0)
    }

    #[task(max_per_key = 2)]
    async fn limit_without_key(&self) -> Result<u64, StepError> {
        Ok(0)
    }

    #[task(attempt_timeout = "5s")]
    async fn text_as_timeout(&self) -> Result<u64, StepError> {
        Ok(0)
    }

    #[task(backoff = 5)]
    async fn number_as_backoff(&self) -> Result<u64, StepError> {
        Ok(0)
    }

    #[task(key = "tenant")]
    async fn constant_key(&self, tenant: u64) -> Result<u64, StepError> {
        Ok(0)
    }

    #[task]
    async fn changes_itself(&mut self) -> Result<u64, StepError> {
        Ok(0)
    }

    #[task]
    #[message]
    async fn also_a_handler(&self) -> Result<u64, StepError> {
        Ok(0)
    }

    #[task]
    fn not_async(&self) -> Result<u64, StepError> {
        Ok(0)
    }

    #[task]
    async fn no_result(&self) {}

    #[task]
    async fn with_context(&self, ctx: &mut EntityContext<Self>) -> Result<u64, StepError> {
        Ok(0)
    }

    #[task]
    async fn task_first(&self, task: Task, amount: u64) -> Result<u64, StepError> {
        Ok(0)
    }
}

fn main() {}
