//! [`Notes`]: an actor that writes down each number that it is told.

use std::fs::File;
use std::io::Write as _;
use std::time::Duration;

use greenroom::prelude::*;

pub(crate) struct Notes {
    pub(crate) file: File,
    pub(crate) last: u64,
}

#[actor(pub(crate), remote = "tests/notes@1")]
impl Notes {
    #[message]
    fn note(&mut self, number: u64) -> ActorResult {
        // At once, so that it is there whatever becomes of this process.
        self.file.write_all(format!("{number}\n").as_bytes())?;
        self.last = number;
        Ok(())
    }

    /// Has another one note the numbers up to this.
    #[message]
    async fn send_numbers(&mut self, to: ActorRef<NotesMsg>, last: u64) -> ActorResult {
        for number in 1..=last {
            to.note(number).await?;
        }
        Ok(())
    }

    #[message]
    fn last(&mut self) -> u64 {
        self.last
    }
}

/// Takes a millisecond for each message.
pub(crate) struct Slow;

#[actor(pub(crate), remote = "tests/slow@1")]
impl Slow {
    #[message]
    async fn read(&mut self, text: String) {
        drop(text);
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}
