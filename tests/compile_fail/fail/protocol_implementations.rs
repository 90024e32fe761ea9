//! An actor must both list and implement a protocol.

#![allow(unused)]

use greenroom::prelude::*;

#[actor]
trait Player {
    fn notify(&mut self, text: String);
}

struct Unlisted;

#[actor]
impl Unlisted {}

#[actor]
impl Player for Unlisted {
    fn notify(&mut self, text: String) {}
}

struct Unimplemented;

#[actor(accepts(PlayerMsg))]
impl Unimplemented {}

struct NoActor;

#[actor]
impl Player for NoActor {
    fn notify(&mut self, text: String) {}
}

fn main() {}
