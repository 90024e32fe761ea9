//! An entity needs a valid name, a state and an inherent `impl` block.

#![allow(unused)]

use greenroom::durable::entity;

struct Cart;

#[entity(state = u64)]
impl Cart {}

#[entity(name = "carts")]
impl Cart {}

#[entity(name = "shop/carts", state = u64)]
impl Cart {}

#[entity(name = "carts", state = u64, events = u64)]
impl Cart {}

#[entity(name = "carts", state = u64)]
struct Order;

fn main() {}
