//! [`Store`]: what the lock is for.

use greenroom::prelude::*;
use greenroom_protocols::{FenceGuard, Fenced};

/// Has one text, and takes another one from whoever may write it.
pub struct Store {
    text: String,
    guard: FenceGuard<String>,
    writes: u32,
    /// Who wants to know the text after so many writes.
    pending_read: Option<(u32, Reply<String>)>,
}

impl Default for Store {
    fn default() -> Self {
        Self {
            text: String::new(),
            guard: FenceGuard::new("prices".to_owned(), 0),
            writes: 0,
            pending_read: None,
        }
    }
}

#[actor(pub, remote = "distributed-lock/store@1")]
impl Store {
    /// Writes what anybody wants.
    #[message]
    fn write(&mut self, text: String) {
        self.text = text;
        self.record_write();
    }

    /// Writes what the last holder of the lock wants, and nobody before it.
    #[message]
    fn write_fenced(&mut self, text: Fenced<String, String>) {
        match self.guard.admit(text) {
            Ok(text) => self.text = text,
            Err(error) => println!("  the store refuses that: {error}"),
        }
        self.record_write();
    }

    /// The text after so many writes.
    #[message]
    fn read_after(&mut self, writes: u32, reply: Reply<String>) {
        self.pending_read = Some((writes, reply));
        self.complete_pending_read();
    }
}

impl Store {
    fn record_write(&mut self) {
        self.writes += 1;
        self.complete_pending_read();
    }

    fn complete_pending_read(&mut self) {
        if let Some((_, reply)) = self
            .pending_read
            .take_if(|(writes, _)| *writes <= self.writes)
        {
            reply.send(self.text.clone());
        }
    }
}
