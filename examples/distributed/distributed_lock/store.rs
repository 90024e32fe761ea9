//! [`Store`]: the resource that the lock protects.

use greenroom::prelude::*;
use greenroom::{FenceGuard, Fenced};

/// A read that waits until the store has received `writes` writes.
struct PendingRead {
    writes: u32,
    reply: Reply<String>,
}

/// An actor that stores one string and accepts both fenced and unfenced writes.
pub struct Store {
    text: String,
    guard: FenceGuard<String>,
    writes: u32,
    pending_read: Option<PendingRead>,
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
    /// Stores `text` unconditionally.
    #[message]
    fn write(&mut self, text: String) {
        self.text = text;
        self.record_write();
    }

    /// Stores `text` unless its fencing token is older than one that the store has already seen.
    #[message]
    fn write_fenced(&mut self, text: Fenced<String, String>) {
        match self.guard.admit(text) {
            Ok(text) => self.text = text,
            Err(error) => println!("  the store rejects the write: {error}"),
        }
        self.record_write();
    }

    /// Replies with the text once the store has received `writes` writes, including rejected ones.
    #[message]
    fn read_after(&mut self, writes: u32, reply: Reply<String>) {
        self.pending_read = Some(PendingRead { writes, reply });
        self.complete_pending_read();
    }
}

impl Store {
    fn record_write(&mut self) {
        self.writes += 1;
        self.complete_pending_read();
    }

    fn complete_pending_read(&mut self) {
        let ready = self.pending_read.take_if(|read| read.writes <= self.writes);
        if let Some(read) = ready {
            read.reply.send(self.text.clone());
        }
    }
}
