//! [`Session`]: the link between two nodes, over one connection after the other.

use std::collections::VecDeque;
use std::time::Duration;

use greenroom_machine::{Machine, Timers};
use rand_chacha::ChaCha8Rng;
use rand_core::Rng;

use super::{
    AckTracker, DeliveryOutcome, Event, Frame, Input, NodeIdentity, Output, PeerInfo,
    SessionConfig, SessionPacket,
};

mod greeting;
mod resting;

use resting::IdleState;

/// The link of one node to another.
///
/// Who drives it opens connections when it is told to, hands in what comes over them, and says when
/// one has ended: before another one has begun, so that nothing comes in that belongs to the old.
#[derive(Debug)]
pub(in crate::remote) struct Session<P> {
    config: SessionConfig,
    identity: NodeIdentity,
    /// Whether it opens connections, or waits for those of the other side.
    can_dial: bool,
    rng: ChaCha8Rng,
    phase: Phase,
    association_id: u64,
    /// Who is there, since they first met in this association.
    peer: Option<PeerInfo>,
    acks: AckTracker<P>,
    /// What is written once there is a connection again.
    pending: VecDeque<P>,
    /// What all weighs that the other side has not taken.
    unacked_bytes: u64,
    timers: Timers<Timer>,
    last_received_at: Duration,
    last_sent_at: Duration,
    /// How often there was no connection to be had since the last one.
    dial_failures: u32,
    /// Whether it is to leave once all that was written is taken.
    is_leaving: bool,
    /// Whether one of the two has taken leave.
    closed_gracefully: bool,
    idle: IdleState,
    outputs: VecDeque<Output<P>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// There is no connection.
    Disconnected,
    /// It has said who it is.
    Handshaking,
    Established,
    /// It has written its last frame, and waits for the other side to end the connection.
    Closing,
    Closed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Timer {
    Dial,
    HandshakeTimeout,
    Heartbeat,
    HeartbeatTimeout,
    DelayedAck,
    PeerLost,
    LeaveTimeout,
}

impl<P: SessionPacket> Session<P> {
    /// A session that opens connections, if it `dials`.
    pub(in crate::remote) fn new(
        config: SessionConfig,
        identity: NodeIdentity,
        can_dial: bool,
        mut rng: ChaCha8Rng,
    ) -> Self {
        let mut timers = Timers::new();
        if can_dial {
            timers.set(Timer::Dial, Duration::ZERO);
        }
        Self {
            config,
            identity,
            can_dial,
            phase: Phase::Disconnected,
            association_id: rng.next_u64(),
            rng,
            peer: None,
            acks: AckTracker::default(),
            pending: VecDeque::new(),
            unacked_bytes: 0,
            timers,
            last_received_at: Duration::ZERO,
            last_sent_at: Duration::ZERO,
            dial_failures: 0,
            is_leaving: false,
            closed_gracefully: false,
            idle: IdleState::default(),
            outputs: VecDeque::new(),
        }
    }

    /// The bytes of all that the other side has not taken.
    pub(in crate::remote) const fn unacked_bytes(&self) -> u64 {
        self.unacked_bytes
    }

    /// Whether one of the two has taken leave: then what the other side has taken is not lost.
    pub(in crate::remote) const fn closed_gracefully(&self) -> bool {
        self.closed_gracefully
    }

    fn emit(&mut self, event: Event) {
        self.outputs.push_back(Output::Event(event));
    }

    fn write_frame(&mut self, now: Duration, frame: Frame<P>) {
        self.last_sent_at = now;
        self.outputs.push_back(Output::Write(frame));
    }

    fn send(&mut self, now: Duration, packet: P) {
        let size = packet.buffered_size();
        self.wake_from_idle(now);
        match self.phase {
            _ if self.is_leaving => return self.fail_packet(packet, DeliveryOutcome::Unreachable),
            Phase::Established if !self.idle.is_close_agreed => self.transmit(now, packet),
            Phase::Disconnected | Phase::Handshaking | Phase::Established
                if self.peer.is_some() =>
            {
                self.pending.push_back(packet);
            }
            _ => return self.fail_packet(packet, DeliveryOutcome::Unreachable),
        }
        self.unacked_bytes += size;
    }

    fn transmit(&mut self, now: Duration, packet: P) {
        self.idle = IdleState::active_at(now);
        self.acks.record_sent(packet.retained_copy());
        self.write_frame(now, Frame::Packet(packet));
    }

    fn flush_pending(&mut self, now: Duration) {
        for packet in std::mem::take(&mut self.pending) {
            self.transmit(now, packet);
        }
        self.maybe_send_goodbye(now);
    }

    fn fail_packet(&mut self, packet: P, outcome: DeliveryOutcome) {
        self.outputs.push_back(Output::Undelivered(packet, outcome));
    }

    /// Gives up all that is under way; `fate` is that of what was written.
    fn fail_all_packets(&mut self, outcome: DeliveryOutcome) {
        for packet in std::mem::take(&mut self.acks).into_unacked() {
            self.fail_packet(packet, outcome);
        }
        for packet in std::mem::take(&mut self.pending) {
            self.fail_packet(packet, DeliveryOutcome::Unreachable);
        }
        self.unacked_bytes = 0;
    }

    fn handle_packet(&mut self, now: Duration, packet: P) {
        self.acks.record_received();
        self.outputs.push_back(Output::Received(packet));
        let (delay, max_pending_acks) = self.config.delayed_ack;
        if self.acks.pending_acks() >= max_pending_acks {
            self.send_ack(now);
        } else if self.acks.pending_acks() == 1 {
            self.timers.set(Timer::DelayedAck, now + delay);
        }
        let idle = std::mem::replace(&mut self.idle, IdleState::active_at(now));
        if idle.is_close_agreed {
            // The connection stays, for whose end they have waited.
            self.flush_pending(now);
        }
    }

    fn send_ack(&mut self, now: Duration) {
        if self.acks.pending_acks() > 0 {
            let ack_seq = self.acks.take_ack();
            self.write_frame(now, Frame::Ack(ack_seq));
        }
    }

    fn handle_frame(&mut self, now: Duration, frame: Frame<P>) {
        self.last_received_at = now;
        match (self.phase, frame) {
            (Phase::Handshaking, Frame::Hello(hello)) => self.handle_hello(now, hello),
            (Phase::Handshaking, Frame::Refused(refusal)) => {
                self.emit(Event::Refused(refusal));
                self.close(DeliveryOutcome::Unknown);
            }
            (Phase::Established, Frame::Packet(packet)) => self.handle_packet(now, packet),
            (Phase::Established, Frame::Ack(ack_seq)) => match self.acks.handle_ack(ack_seq) {
                Ok(size) => {
                    self.unacked_bytes -= size;
                    if self.is_leaving && size > 0 {
                        // It gets on with it.
                        self.timers
                            .set(Timer::LeaveTimeout, now + self.config.leave_timeout);
                    }
                    self.maybe_send_goodbye(now);
                }
                Err(_) => self.close_on_violation("it took parcels that were never written"),
            },
            // It has told before what it took, and takes no more.
            (Phase::Established | Phase::Closing, Frame::Goodbye) => {
                self.closed_gracefully = true;
                self.close(DeliveryOutcome::Unreachable);
            }
            (Phase::Closing, Frame::Refused(_)) => self.close(DeliveryOutcome::Unreachable),
            (Phase::Established, Frame::IdleClose) => self.handle_idle_close(now),
            (Phase::Established, Frame::Heartbeat)
            | (Phase::Closing | Phase::Disconnected | Phase::Closed, _) => {}
            _ => self.close_on_violation("a frame that has no place there"),
        }
    }

    fn close_on_violation(&mut self, reason: &'static str) {
        self.emit(Event::ProtocolViolation(reason));
        self.close(DeliveryOutcome::Unknown);
    }

    /// Ends the connection and the session.
    fn close(&mut self, outcome: DeliveryOutcome) {
        if self.phase == Phase::Closed {
            return;
        }
        if self.phase != Phase::Disconnected {
            self.outputs.push_back(Output::Close);
        }
        self.phase = Phase::Closed;
        self.timers = Timers::new();
        self.fail_all_packets(outcome);
        self.emit(Event::Closed);
    }

    fn leave(&mut self, now: Duration) {
        self.is_leaving = true;
        // One that rests is opened once more, to take leave, or is about to be.
        let is_reconnecting =
            !self.pending.is_empty() && self.timers.get(&Timer::PeerLost).is_none();
        if self.wake_from_idle(now) || self.phase == Phase::Established || is_reconnecting {
            self.timers
                .set(Timer::LeaveTimeout, now + self.config.leave_timeout);
            self.maybe_send_goodbye(now);
        } else {
            self.close(DeliveryOutcome::Unknown);
        }
    }

    fn maybe_send_goodbye(&mut self, now: Duration) {
        let is_drained = self.acks.is_all_acked() && self.pending.is_empty();
        let is_established = self.phase == Phase::Established && !self.idle.is_close_agreed;
        if self.is_leaving && is_established && is_drained {
            self.send_ack(now);
            self.write_frame(now, Frame::Goodbye);
            self.closed_gracefully = true;
            self.start_closing(now);
        }
    }

    /// The last frame is written: the other side ends the connection, so that it reads that first.
    fn start_closing(&mut self, now: Duration) {
        self.phase = Phase::Closing;
        self.timers = Timers::new();
        self.timers
            .set(Timer::LeaveTimeout, now + self.config.handshake_timeout);
    }

    fn handle_disconnect(&mut self, now: Duration) {
        match self.phase {
            // There was none to be had.
            Phase::Disconnected => return self.schedule_reconnect(now),
            Phase::Closed => return,
            Phase::Closing => return self.close(DeliveryOutcome::Unknown),
            Phase::Established if self.idle.is_close_agreed => return self.enter_idle(now),
            Phase::Established if self.is_leaving => return self.close(DeliveryOutcome::Unknown),
            Phase::Established => self.emit(Event::Disconnected),
            Phase::Handshaking => {}
        }
        self.phase = Phase::Disconnected;
        for timer in [
            Timer::HandshakeTimeout,
            Timer::Heartbeat,
            Timer::HeartbeatTimeout,
            Timer::DelayedAck,
        ] {
            self.timers.cancel(&timer);
        }
        if self.peer.is_some() && self.timers.get(&Timer::PeerLost).is_none() {
            self.timers
                .set(Timer::PeerLost, now + self.config.down_after);
        }
        self.schedule_reconnect(now);
    }

    fn schedule_reconnect(&mut self, now: Duration) {
        if !self.can_dial && self.peer.is_none() {
            self.expect_connection(now);
        }
        if self.can_dial {
            let backoff = &self.config.reconnect_backoff;
            let delay = backoff.delay_with_rng(self.dial_failures, None, &mut self.rng);
            self.dial_failures = self.dial_failures.saturating_add(1);
            self.timers.set(Timer::Dial, now + delay);
        }
    }

    /// Ends a connection that leads nowhere.
    fn disconnect(&mut self, now: Duration) {
        self.outputs.push_back(Output::Close);
        self.handle_disconnect(now);
    }

    /// All that was between the two nodes is over. If the other one comes back, they begin anew.
    fn mark_peer_lost(&mut self, now: Duration) {
        if self.peer.take().is_none() {
            return;
        }
        if matches!(self.phase, Phase::Handshaking | Phase::Established) {
            // What it has said is no longer so.
            self.disconnect(now);
        }
        self.timers.cancel(&Timer::PeerLost);
        self.fail_all_packets(DeliveryOutcome::Unknown);
        self.association_id = self.rng.next_u64();
        self.emit(Event::PeerLost);
    }

    fn handle_timer(&mut self, now: Duration, timer: Timer) {
        match timer {
            Timer::Dial => {
                self.outputs.push_back(Output::Dial);
                self.timers
                    .set(Timer::Dial, now + self.config.handshake_timeout);
            }
            Timer::HandshakeTimeout if self.phase == Phase::Disconnected => {
                self.close(DeliveryOutcome::Unreachable)
            }
            Timer::HandshakeTimeout => self.disconnect(now),
            Timer::Heartbeat => {
                self.maybe_offer_idle_close(now);
                if self.last_sent_at + self.config.heartbeat_interval <= now {
                    self.write_frame(now, Frame::Heartbeat);
                }
                self.timers.set(
                    Timer::Heartbeat,
                    self.last_sent_at + self.config.heartbeat_interval,
                );
            }
            Timer::HeartbeatTimeout => {
                match self.last_received_at + self.config.heartbeat_timeout {
                    deadline if deadline <= now => self.disconnect(now),
                    deadline => self.timers.set(Timer::HeartbeatTimeout, deadline),
                }
            }
            Timer::DelayedAck => self.send_ack(now),
            Timer::PeerLost => self.mark_peer_lost(now),
            Timer::LeaveTimeout => self.close(DeliveryOutcome::Unknown),
        }
    }
}

impl<P: SessionPacket> Machine for Session<P> {
    type Input = Input<P>;
    type Output = Output<P>;

    fn handle(&mut self, now: Duration, input: Input<P>) {
        match input {
            Input::ExpectConnection if self.can_dial || self.phase != Phase::Disconnected => {}
            Input::ExpectConnection => self.expect_connection(now),
            Input::EnableDialing if self.can_dial => {}
            Input::EnableDialing => {
                self.can_dial = true;
                if self.phase == Phase::Disconnected {
                    self.timers.cancel(&Timer::HandshakeTimeout);
                    self.timers.set(Timer::Dial, now);
                }
            }
            Input::Connected if self.phase == Phase::Closed => {
                self.outputs.push_back(Output::Close)
            }
            Input::Connected => {
                self.handle_disconnect(now);
                self.send_hello(now);
            }
            Input::Disconnected => self.handle_disconnect(now),
            Input::Frame(frame) => self.handle_frame(now, frame),
            Input::Send(packet) => self.send(now, packet),
            Input::ProtocolViolation(reason) => self.close_on_violation(reason),
            Input::MarkDown => self.mark_peer_lost(now),
            Input::Leave => self.leave(now),
        }
    }

    fn handle_timeout(&mut self, now: Duration) {
        while let Some(timer) = self.timers.pop_expired(now) {
            self.handle_timer(now, timer);
        }
    }

    fn poll_output(&mut self) -> Option<Output<P>> {
        self.outputs.pop_front()
    }

    fn poll_timeout(&self) -> Option<Duration> {
        self.timers.next_deadline()
    }
}
