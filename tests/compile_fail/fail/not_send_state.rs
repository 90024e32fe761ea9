//! An actor whose state is not `Send` cannot be spawned on the runtime.

#![allow(unused)]

use std::rc::Rc;

use greenroom::prelude::*;

struct Script(Rc<u8>);

#[actor(not_send)]
impl Script {}

async fn start(system: &System) {
    system.spawn("script", || Script(Rc::new(0)));
}

fn main() {}
