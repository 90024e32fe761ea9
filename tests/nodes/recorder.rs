//! [`Recorder`]: an actor that appends each number that it receives to a file.

use std::fs::File;
use std::io::Write as _;
use std::time::Duration;

use greenroom::prelude::*;

pub(crate) struct Recorder {
    pub(crate) file: File,
    pub(crate) last: u64,
}

#[actor(pub(crate), remote = "tests/recorder@1")]
impl Recorder {
    #[message]
    fn record(&mut self, number: u64) -> ActorResult {
        // The write is unbuffered, so that it survives a kill of this process.
        self.file.write_all(format!("{number}\n").as_bytes())?;
        self.last = number;
        Ok(())
    }

    /// Sends the numbers 1 to `last` to the actor `to`.
    #[message]
    async fn send_numbers(&mut self, to: ActorRef<RecorderMsg>, last: u64) -> ActorResult {
        for number in 1..=last {
            to.record(number).await?;
        }
        Ok(())
    }

    #[message]
    fn last(&mut self) -> u64 {
        self.last
    }
}

/// An actor that takes 1 ms to handle each message.
pub(crate) struct Slow;

#[actor(pub(crate), remote = "tests/slow@1")]
impl Slow {
    #[message]
    async fn read(&mut self, text: String) {
        drop(text);
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}
