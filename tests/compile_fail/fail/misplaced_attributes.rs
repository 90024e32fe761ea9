//! `#[actor]` requires an `impl` block or a trait, and the other attributes a method inside one.

#![allow(unused)]

use greenroom::prelude::*;

struct Store;

impl Store {
    #[message]
    async fn get(&mut self) -> u8 {
        0
    }

    #[started]
    async fn open(&mut self) {}
}

#[message]
fn free() {}

#[actor]
struct Other;

#[actor]
fn function() {}

trait Named {
    fn name(&self) -> String;
}

#[actor]
impl Named for Store {
    fn name(&self) -> String {
        String::new()
    }
}

#[actor]
impl Actor for Other {
    type Msg = ();

    #[message]
    async fn handle(&mut self, message: (), ctx: &mut Context<Self>) -> ActorResult {
        Ok(())
    }
}

struct Borrowing<'a>(&'a str);

#[actor]
impl<'a> Borrowing<'a> {}

#[actor]
impl (u8, u8) {}

fn main() {}
