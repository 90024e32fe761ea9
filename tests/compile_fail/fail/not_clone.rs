//! An idempotent message is rebuilt for each attempt, so its arguments must be `Clone`.

#![allow(unused)]

use greenroom::prelude::*;

struct Ticket;

struct Store;

#[actor]
impl Store {
    #[message(idempotent)]
    async fn put(&mut self, key: u8, ticket: Ticket) {}
}

fn main() {}
