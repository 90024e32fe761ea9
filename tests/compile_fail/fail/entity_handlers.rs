//! Only events change the state of an entity that has them, and a reply must be storable.

#![allow(unused)]

use greenroom::prelude::*;

struct Cart;

#[entity(name = "carts", state = u64, event = u64)]
impl Cart {
    fn apply(state: &mut u64, event: &u64) {}

    #[message]
    fn add(&self, ctx: &mut EntityContext<Self>) {
        *ctx.state_mut() += 1;
    }

    #[message]
    fn foreign_error(&self) -> std::io::Result<u64> {
        Ok(0)
    }
}

fn main() {}
