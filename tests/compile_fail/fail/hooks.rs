//! A hook needs its attribute and a signature that the runtime can call.

#![allow(unused)]

use greenroom::prelude::*;
use greenroom::supervision::Strategy;

struct Store;

#[actor]
impl Store {
    #[started]
    async fn open(&mut self, path: String) {}

    #[started]
    async fn open_again(&mut self) -> bool {
        true
    }

    #[signal]
    async fn on_signal(&mut self, signal: &Signal) {}

    #[stopped]
    async fn close(&mut self) -> u8 {
        0
    }

    #[supervision]
    async fn strategy(&self) -> Strategy {
        Strategy::default()
    }
}

struct Twice;

#[actor]
impl Twice {
    #[started]
    async fn open(&mut self) {}

    #[started]
    async fn open_again(&mut self) {}
}

struct Forgotten;

#[actor]
impl Forgotten {
    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        Ok(())
    }

    fn supervision() -> Strategy {
        Strategy::default()
    }

    // Valid: a helper with a different signature may share a hook's name.
    fn stopped(&self) -> bool {
        false
    }
}

fn main() {}
