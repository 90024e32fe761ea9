//! The arguments of a task are stored, so a client cannot be one.

#![allow(unused)]

use greenroom::durable::{StepError, entity};

struct Client;

struct Invoice;

#[entity(name = "invoices", state = u64)]
impl Invoice {
    #[task]
    async fn charge(&self, client: Client) -> Result<u64, StepError> {
        Ok(0)
    }
}

fn main() {}
