//! A protocol has only messages, which are the same for all of its actors.

#![allow(unused)]

use greenroom::prelude::*;

#[actor(pub, untraced)]
trait Odd {
    const LIMIT: usize;

    fn merge(&mut self, other: Box<Self>);

    #[started]
    fn open(&mut self) {}
}

#[actor(remote = "game/sink@1")]
trait Sink<T> {
    fn put(&mut self, value: T);
}

#[actor]
trait Player {
    fn notify(&mut self, text: String);
}

struct Bot;

#[actor(accepts(PlayerMsg))]
impl Bot {}

#[actor(untraced)]
impl Player for Bot {
    #[message]
    fn notify(&mut self, text: String) {}
}

struct ByTrait;

#[actor(accepts(Player))]
impl ByTrait {}

struct Twice;

#[actor(accepts(PlayerMsg))]
impl Twice {
    #[message]
    fn player(&self) {}
}

fn main() {}
