//! Messages that an actor sends itself behind its queue, to flush a batch after a burst.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::actor::Actor;
use super::context::Context;
use crate::mailbox::{QueuedSignal, SignalPayload, SupersededFlag};

/// The keys that an instance has passed to [`Context::after_queued`]. The message of a key is
/// queued for as long as its signal shares the flag.
#[derive(Default)]
pub(crate) struct AfterQueued(Vec<(&'static str, SupersededFlag)>);

impl AfterQueued {
    /// Returns the flag for a new signal, or `None` if that of `key` is still queued.
    fn claim(&mut self, key: &'static str) -> Option<SupersededFlag> {
        if let Some((_, flag)) = self.0.iter().find(|(known, _)| *known == key) {
            let is_queued = Arc::strong_count(flag) > 1;
            return (!is_queued).then(|| Arc::clone(flag));
        }

        let flag = SupersededFlag::default();
        self.0.push((key, Arc::clone(&flag)));
        Some(flag)
    }

    /// Returns whether a message is on its way.
    pub(super) fn is_any_queued(&self) -> bool {
        self.0.iter().any(|(_, flag)| Arc::strong_count(flag) > 1)
    }

    pub(super) fn cancel_all(&mut self) {
        for (_, flag) in std::mem::take(&mut self.0) {
            flag.store(true, Ordering::Release);
        }
    }
}

impl<A: Actor> Context<A> {
    /// Sends `message` to this actor behind the messages that are queued now. Does nothing if a
    /// message with the same `key` is still on its way.
    ///
    /// Call it after each addition to a batch. A burst is then flushed once, at its end, and a
    /// single message is flushed at once. The message uses no mailbox capacity, and a graceful stop
    /// handles it. A restart cancels it. Up to 256 ready items of
    /// [streams](Self::attach_stream) count as a burst too.
    ///
    /// # Examples
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// struct Writer {
    ///     lines: Vec<String>,
    /// }
    ///
    /// #[actor]
    /// impl Writer {
    ///     #[message]
    ///     fn write(&mut self, line: String, ctx: &mut Context<Self>) {
    ///         self.lines.push(line);
    ///         ctx.after_queued("flush", WriterMsg::Flush);
    ///     }
    ///
    ///     #[message]
    ///     fn flush(&mut self) {
    ///         println!("{}", std::mem::take(&mut self.lines).join("\n"));
    ///     }
    /// }
    /// ```
    #[doc(alias = "batch", alias = "flush")]
    pub fn after_queued(&mut self, key: &'static str, message: A::Msg) {
        if let Some(superseded) = self.extras_mut().after_queued.claim(key) {
            self.cell.push_signal(QueuedSignal {
                payload: SignalPayload::Message(message),
                superseded: Some(superseded),
            });
        }
    }
}
