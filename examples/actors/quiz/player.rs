//! The protocol between a room and its players.

use greenroom::prelude::*;

/// Anyone who can take part in a quiz.
#[actor]
pub(crate) trait Player {
    /// Returns the player's answer to `question`, if there is one.
    fn answer(&mut self, question: String) -> Option<u32>;

    /// Announces the result of a round.
    fn notify(&mut self, _text: String) {}
}
