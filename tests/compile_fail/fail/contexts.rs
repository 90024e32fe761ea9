//! Actors and entities have different contexts, and only entities have tasks.

#![allow(unused)]

use greenroom::prelude::*;

struct Cart;

#[entity(name = "carts", state = u64)]
impl Cart {
    #[message]
    fn actor_context(&self, ctx: &mut Context<Self>) -> u64 {
        *ctx.state()
    }

    #[message]
    fn by_value(&self, ctx: EntityContext<Self>) {}
}

struct Store;

#[actor]
impl Store {
    #[message]
    fn entity_context(&self, ctx: &mut EntityContext<Self>) {}

    #[task]
    async fn download(&self) {}
}

fn main() {}
