//! [`Asker`]: who waits at the other node for an answer from this one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use super::message::Message;
use super::scope;
use crate::refs::AskError;
use crate::refs::slot::ReplyPort;
use crate::remote::line::Line;

/// How many answers one node can wait for from another at a time. Each costs the other one a reply,
/// for as long as an actor there keeps it.
const MOST: usize = 100_000;

/// Why another ask is refused.
const TOO_MANY: &str = "100,000 answers are awaited already over this connection";

/// All who wait at the other node.
#[derive(Default)]
pub(in crate::remote) struct Askers {
    waiting: AtomicUsize,
    /// How often their node was lost, and they with it.
    losses: AtomicU64,
}

impl Askers {
    /// How often their node was lost.
    pub(in crate::remote) fn losses(&self) -> u64 {
        self.losses.load(Ordering::Relaxed)
    }

    /// Their node is lost: nobody waits there any more.
    pub(in crate::remote) fn lose(&self) {
        self.losses.fetch_add(1, Ordering::Relaxed);
    }
}

/// One of them.
pub(in crate::remote) struct Asker {
    line: Arc<Line>,
    /// Under which the answer is awaited.
    number: u64,
    /// How often the node had been lost before.
    losses: u64,
}

impl Asker {
    /// One whose message came when its node had been lost so often.
    pub(in crate::remote) fn new(
        line: &Arc<Line>,
        number: u64,
        losses: u64,
    ) -> Result<Self, &'static str> {
        let before = line.askers.waiting.fetch_add(1, Ordering::Relaxed);
        let asker = Self {
            line: Arc::clone(line),
            number,
            losses,
        };
        match before < MOST {
            true => Ok(asker),
            false => Err(TOO_MANY),
        }
    }

    fn is_there(&self) -> bool {
        self.line.askers.losses() == self.losses
    }
}

impl<R: Message> ReplyPort<R> for Asker {
    fn hand_on(self: Box<Self>, answer: Result<R, AskError>) {
        let is_taken_back = answer.is_err() && scope::take_back(&self.line, self.number);
        if self.is_there() && !is_taken_back {
            self.line.answer(self.number, answer);
        }
    }

    fn is_wanted(&self) -> bool {
        self.is_there()
    }
}

impl Drop for Asker {
    fn drop(&mut self) {
        self.line.askers.waiting.fetch_sub(1, Ordering::Relaxed);
    }
}
