//! An entity starts a saga by its `SagaName`, with the input that this declares.

#![allow(unused)]

use greenroom::durable::{EntityContext, entity};
use greenroom::saga::SagaName;

const ORDERS: SagaName<u64> = SagaName::new("orders");

struct Cart;

#[entity(name = "carts", state = u64)]
impl Cart {
    #[message]
    fn wrong_input(&self, ctx: &mut EntityContext<Self>) {
        ctx.start_saga(ORDERS, "1", &true);
    }

    #[message]
    fn text_as_name(&self, ctx: &mut EntityContext<Self>) {
        ctx.start_saga("typo", "1", &5_u64);
    }

    #[message]
    fn converted_text_as_name(&self, ctx: &mut EntityContext<Self>) {
        ctx.start_saga::<u64, ()>("typo".into(), "1", &5);
    }
}

fn main() {}
