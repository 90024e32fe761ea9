//! The player that stands for a user.

use greenroom::prelude::*;

use crate::player::{Player, PlayerMsg};

#[derive(Default)]
pub(crate) struct Session {
    typed: Option<u32>,
    screen: Vec<String>,
}

// The user's side. A room cannot send these messages, because it has only a `Player`.
#[actor(pub(crate), accepts(PlayerMsg))]
impl Session {
    #[message]
    fn type_answer(&mut self, answer: u32) {
        self.typed = Some(answer);
    }

    #[message]
    fn screen(&self) -> Vec<String> {
        self.screen.clone()
    }
}

#[actor]
impl Player for Session {
    fn answer(&mut self, question: String) -> Option<u32> {
        self.screen.push(question);
        self.typed.take()
    }

    fn notify(&mut self, text: String) {
        self.screen.push(text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Handlers are ordinary methods, so this test needs no runtime.
    #[test]
    fn typed_answer_is_given_once() {
        let mut session = Session::default();
        session.type_answer(42);

        assert_eq!(session.answer("first".to_owned()), Some(42));
        assert_eq!(session.answer("second".to_owned()), None);
        assert_eq!(session.screen(), ["first", "second"]);
    }
}
