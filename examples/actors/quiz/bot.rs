//! A player that always gives the same answer.

use greenroom::prelude::*;

use crate::player::{Player, PlayerMsg};

pub(crate) struct Bot {
    pub(crate) guess: u32,
}

// A bot has no messages of its own.
#[actor(pub(crate), accepts(PlayerMsg))]
impl Bot {}

#[actor]
impl Player for Bot {
    fn answer(&mut self, _question: String) -> Option<u32> {
        Some(self.guess)
    }
}
