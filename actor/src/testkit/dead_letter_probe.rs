//! Expectations on dead letters.

use std::time::Duration;

use tokio::time::timeout;

use crate::dead_letters::{DeadLetter, DeadLetters};
use crate::system::System;

const EXPECT_TIMEOUT: Duration = Duration::from_secs(3);
const CAPACITY: usize = 65_536;

/// The dead letters of a system from now on, for a test to expect.
#[derive(Debug)]
pub struct DeadLetterProbe(DeadLetters);

impl DeadLetterProbe {
    /// Collects the dead letters of a system from now on.
    #[must_use]
    pub fn new(system: &System) -> Self {
        Self(system.dead_letters(CAPACITY))
    }

    /// Expects a dead letter within 3 s.
    ///
    /// # Panics
    ///
    /// When none comes in time.
    ///
    /// # Cancel safety
    ///
    /// Dropped, it has taken nothing.
    pub async fn expect(&mut self) -> DeadLetter {
        match timeout(EXPECT_TIMEOUT, self.0.recv()).await {
            Ok(Some(dead_letter)) => dead_letter,
            _ => panic!("expected a dead letter within {EXPECT_TIMEOUT:?}, none came"),
        }
    }

    /// Expects a dead letter whose message is of type `M`, and takes the message.
    ///
    /// # Panics
    ///
    /// When none comes in time, or its message is another one or gone.
    ///
    /// # Cancel safety
    ///
    /// Dropped, it has taken nothing.
    pub async fn expect_message<M: 'static>(&mut self) -> M {
        let dead_letter = self.expect().await;
        match dead_letter.take_message() {
            Some(message) => message,
            None => panic!(
                "expected a {}, got {dead_letter:?}",
                std::any::type_name::<M>()
            ),
        }
    }

    /// Expects that there are no dead letters for the given time.
    ///
    /// # Panics
    ///
    /// When one comes.
    ///
    /// # Cancel safety
    ///
    /// Dropped, it has taken nothing.
    pub async fn expect_none(&mut self, duration: Duration) {
        if let Ok(Some(dead_letter)) = timeout(duration, self.0.recv()).await {
            panic!("expected no dead letter for {duration:?}, got {dead_letter:?}");
        }
    }
}
