//! Test assertions on dead letters.

use std::time::Duration;

use tokio::time::timeout;

use crate::dead_letters::{DeadLetter, DeadLetters};
use crate::system::System;

const EXPECT_TIMEOUT: Duration = Duration::from_secs(3);
const CAPACITY: usize = 65_536;

/// A test probe that receives the dead letters of a system.
#[derive(Debug)]
pub struct DeadLetterProbe(DeadLetters);

impl DeadLetterProbe {
    /// Creates a probe that receives the dead letters that `system` records from now on.
    #[must_use]
    pub fn new(system: &System) -> Self {
        Self(system.dead_letters(CAPACITY))
    }

    /// Waits up to 3 s for a dead letter and returns it.
    ///
    /// # Panics
    ///
    /// Panics if no dead letter arrives in time.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe: dropping the future consumes no dead letter.
    pub async fn expect(&mut self) -> DeadLetter {
        match timeout(EXPECT_TIMEOUT, self.0.recv()).await {
            Ok(Some(dead_letter)) => dead_letter,
            _ => panic!("expected a dead letter within {EXPECT_TIMEOUT:?}, but none arrived"),
        }
    }

    /// Waits up to 3 s for a dead letter and returns its message, which must have type `M`.
    ///
    /// # Panics
    ///
    /// Panics if no dead letter arrives in time, or if it does not contain a message of type `M`.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe: dropping the future consumes no dead letter.
    pub async fn expect_message<M: 'static>(&mut self) -> M {
        let dead_letter = self.expect().await;
        match dead_letter.take_message() {
            Some(message) => message,
            None => panic!(
                "expected a dead letter with a message of type {}, got {dead_letter:?}",
                std::any::type_name::<M>()
            ),
        }
    }

    /// Asserts that no dead letter arrives within `duration`.
    ///
    /// # Panics
    ///
    /// Panics if a dead letter arrives.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe: dropping the future consumes no dead letter.
    pub async fn expect_none(&mut self, duration: Duration) {
        if let Ok(Some(dead_letter)) = timeout(duration, self.0.recv()).await {
            panic!("expected no dead letter for {duration:?}, got {dead_letter:?}");
        }
    }
}
