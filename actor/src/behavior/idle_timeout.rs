//! The idle timeout, which tells an actor that it has had no message for a while.
//!
//! # Design
//!
//! A message neither reads the clock nor touches a timer. When the mailbox runs empty, the actor
//! compares its count of handled messages with the last one, and notes the time if they differ.
//! The timer stays where it was, and is set again for the rest of the timeout if it fires early.

use std::time::Duration;

use tokio::time::Instant;

use super::actor::Actor;
use super::context::Context;
use crate::time::instant_after;
use crate::tree::{CellHeader, flag};

/// The idle timeout of one instance.
pub(super) struct IdleTimeout<M> {
    pub(super) clock: IdleClock,
    make_message: Box<dyn FnMut() -> M + Send>,
}

/// The part of an [`IdleTimeout`] that does not depend on the message type.
pub(super) struct IdleClock {
    timeout: Duration,
    /// When the timeout expires, or `None` if it has, and no message has arrived since.
    due: Option<Instant>,
    /// The actor's count of finished handlers, if it has had no message since `due` was set.
    expected_handlers: u64,
}

impl IdleClock {
    fn new(timeout: Duration, header: &CellHeader) -> Self {
        Self {
            timeout,
            due: Some(instant_after(timeout)),
            expected_handlers: header.finished_handlers(),
        }
    }

    pub(super) fn due(&self) -> Option<Instant> {
        self.due
    }

    /// Keeps the next message, which comes from a timer, from counting as activity.
    pub(super) fn ignore_next_message(&mut self) {
        self.expected_handlers += 1;
    }

    /// Starts the timeout again if a message has been handled since the last call.
    fn update(&mut self, header: &CellHeader) {
        if header.finished_handlers() != self.expected_handlers {
            *self = Self::new(self.timeout, header);
        }
    }

    /// Returns whether the timeout has just expired, with `queued` messages waiting.
    fn expire(&mut self, header: &CellHeader, queued: usize) -> bool {
        self.update(header);
        if self.due.is_none_or(|due| due > Instant::now()) {
            return false;
        }

        if queued > 0 {
            *self = Self::new(self.timeout, header);
            return false;
        }

        self.due = None;
        self.ignore_next_message();
        !header.has_flag(flag::STOP)
    }
}

impl<A: Actor> Context<A> {
    /// Sends this actor a message created by `make_message` when it has handled no message for
    /// `timeout`. That happens once, and again only after a further message and another `timeout`.
    ///
    /// Signals and the ticks of the actor's own timers do not count as messages, so a heartbeat
    /// does not hide a silent peer. The items of streams and the results of tasks do. The timeout
    /// adds no cost to a message, and one reading of the clock whenever the mailbox runs empty.
    ///
    /// An actor has one idle timeout, and this call replaces it. It belongs to the instance, so set
    /// it in `started`. It ends when the actor is asked to stop. Until it has expired, it keeps a
    /// [keyed actor](crate::KeyedActors) active, unless that is passivated to make room, because
    /// its shard moves, or at its own request.
    ///
    /// # Examples
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # use std::time::Duration;
    /// # struct Session;
    /// #[actor]
    /// impl Session {
    ///     #[started]
    ///     fn start(&mut self, ctx: &mut Context<Self>) {
    ///         ctx.set_idle_timeout(Duration::from_secs(60), || SessionMsg::OnIdle);
    ///     }
    ///
    ///     #[message]
    ///     fn on_idle(&mut self, ctx: &mut Context<Self>) {
    ///         ctx.stop_with("idle for a minute");
    ///     }
    /// }
    /// ```
    #[doc(alias = "setReceiveTimeout", alias = "receive_timeout")]
    pub fn set_idle_timeout(
        &mut self,
        timeout: Duration,
        make_message: impl FnMut() -> A::Msg + Send + 'static,
    ) {
        let idle_timeout = IdleTimeout {
            clock: IdleClock::new(timeout, &self.cell.header),
            make_message: Box::new(make_message),
        };
        self.extras_mut().timers.idle_timeout = Some(Box::new(idle_timeout));
        self.arm_timers();
    }

    /// Cancels the [idle timeout](Self::set_idle_timeout), if there is one.
    pub fn cancel_idle_timeout(&mut self) {
        if let Some(extras) = &mut self.extras {
            extras.timers.idle_timeout = None;
            self.arm_timers();
        }
    }

    /// Notes that the actor has no message left to handle.
    #[inline]
    pub(crate) fn record_idle(&mut self) {
        if let Some(extras) = &mut self.extras
            && let Some(idle_timeout) = &mut extras.timers.idle_timeout
        {
            let had_expired = idle_timeout.clock.due.is_none();
            idle_timeout.clock.update(&self.cell.header);
            if had_expired {
                self.arm_timers();
            }
        }
    }

    /// Returns the message of the idle timeout, if that has just expired.
    pub(super) fn take_idle_message(&mut self) -> Option<A::Msg> {
        // Counting the messages takes a lock, which actors without a timeout are spared.
        self.extras.as_ref()?.timers.idle_timeout.as_ref()?;
        let queued = self.mailbox_len();

        let idle_timeout = self.extras.as_mut()?.timers.idle_timeout.as_mut()?;
        let has_expired = idle_timeout.clock.expire(&self.cell.header, queued);
        has_expired.then(|| (idle_timeout.make_message)())
    }
}
