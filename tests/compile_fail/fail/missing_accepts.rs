//! An actor is narrowed to a protocol that it does not list.

use greenroom::prelude::*;

#[actor]
trait Player {
    fn notify(&mut self);
}

struct Bot;

#[actor]
impl Bot {}

fn as_player(bot: &ActorRef<BotMsg>) -> ActorRef<PlayerMsg> {
    bot.narrow()
}

fn main() {}
