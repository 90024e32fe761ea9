//! Each type that keeps a remote message from being serialized is reported once.

#![allow(unused)]

use greenroom::prelude::*;

struct Avatar;

struct Receipt;

#[actor]
trait Player {
    fn notify(&mut self, text: String);
}

struct Room;

#[actor(remote = "game/room@1")]
impl Room {
    #[message]
    fn join(&mut self, name: String, avatar: Avatar) {}

    #[message]
    fn leave(&mut self, name: String) -> Receipt {
        Receipt
    }

    #[message]
    fn follow(&mut self, player: ActorRef<PlayerMsg>) {}
}

struct Bot;

#[actor(remote = "game/bot@1", accepts(PlayerMsg))]
impl Bot {}

#[actor]
impl Player for Bot {
    fn notify(&mut self, text: String) {}
}

fn main() {}
