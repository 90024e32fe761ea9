//! The macro adds the bounds that a generic actor needs, so a store that lacks one is reported
//! once, where it is used.

#![allow(unused)]

use std::rc::Rc;

use greenroom::prelude::*;

trait Store {}

impl Store for Rc<u8> {}

struct Room<S>(S);

#[actor]
impl<S: Store> Room<S> {
    #[message]
    fn join(&mut self, name: String, ctx: &mut Context<Self>) {}

    #[message]
    async fn count(&mut self) -> usize {
        0
    }
}

fn start(system: &System) {
    system.spawn("room", || Room(Rc::new(0)));
}

fn main() {}
