//! A connection that is not needed, for as long as neither node has anything to say.

use std::time::Duration;

use greenroom_machine::Timers;

use super::super::{Frame, Output, SessionPacket};
use super::{Phase, Session, Timer};

/// Whether a connection is needed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct IdleState {
    /// When the last parcel was written or came in.
    pub(super) last_packet_at: Duration,
    /// The other side may close the connection, and no parcel has come since that was said.
    pub(super) is_close_agreed: bool,
    /// There is no connection, as agreed.
    pub(super) is_closed: bool,
}

impl IdleState {
    pub(super) fn active_at(now: Duration) -> Self {
        Self {
            last_packet_at: now,
            ..Self::default()
        }
    }
}

impl<P: SessionPacket> Session<P> {
    /// Whether nothing was said for this part of the time after which the connection is closed. Who
    /// can't open another one never agrees, or what it has to say would wait for ever.
    fn is_idle(&self, now: Duration, fraction: f64) -> bool {
        let has_elapsed = |idle_timeout: Duration| {
            self.idle.last_packet_at + idle_timeout.mul_f64(fraction) <= now
        };
        self.can_dial
            && !self.is_leaving
            && self.acks.is_all_acked()
            && self.config.idle_timeout.is_some_and(has_elapsed)
    }

    /// Of two nodes one closes, so that it knows by the answer that the other one has agreed.
    fn initiates_idle_close(&self) -> bool {
        let peer = self.peer.as_ref();
        peer.is_some_and(|peer| self.identity.name < peer.name)
    }

    /// Offers to close the connection, if it is time for that.
    pub(super) fn maybe_offer_idle_close(&mut self, now: Duration) {
        if self.initiates_idle_close() && self.is_idle(now, 1.0) {
            self.write_frame(now, Frame::IdleClose);
        }
    }

    /// The other side offers to, or agrees. Both have heard the last parcel at nearly the same
    /// time, so half of it is enough.
    pub(super) fn handle_idle_close(&mut self, now: Duration) {
        if !self.is_idle(now, 0.5) {
            return;
        }
        if self.initiates_idle_close() {
            self.outputs.push_back(Output::Close);
            self.enter_idle(now);
        } else {
            self.idle.is_close_agreed = true;
            self.write_frame(now, Frame::IdleClose);
        }
    }

    /// There is no connection any more, as agreed; unless there is something to say already.
    pub(super) fn enter_idle(&mut self, now: Duration) {
        self.phase = Phase::Disconnected;
        self.timers = Timers::new();
        self.idle.is_closed = true;
        if self.is_leaving {
            self.leave(now);
        } else if !self.pending.is_empty() {
            self.wake_from_idle(now);
        }
    }

    /// There is something to say. True if there was no need for a connection until now.
    pub(super) fn wake_from_idle(&mut self, now: Duration) -> bool {
        let was_idle = std::mem::take(&mut self.idle.is_closed);
        if was_idle {
            self.timers.set(Timer::Dial, now);
        }
        was_idle
    }
}
