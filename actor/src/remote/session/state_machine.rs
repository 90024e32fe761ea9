//! [`Session`]: the state machine of the session protocol.
//!
//! # Design
//!
//! A session does not order the generations of its peer; any different generation counts as a
//! different node. Two nodes alone cannot distinguish an old process that resumes late from a clock
//! that was set back, so ordering is left to cluster membership.
//!
//! If membership handles failure detection, idle connections are closed by agreement. Otherwise
//! each pair in a cluster of hundreds of nodes would keep two connections open only for heartbeats.
//! Packets that are sent during an idle close are held until it completes, because the closing side
//! no longer reads and they would be lost without any fault.

use std::collections::VecDeque;
use std::time::Duration;

use greenroom_machine::{Machine, Timers};
use rand_chacha::ChaCha8Rng;
use rand_core::Rng;

use super::{
    AckTracker, DeliveryOutcome, Event, FailureDetector, Frame, HandshakeRefusal, Hello, Input,
    NodeIdentity, Output, PeerInfo, Resume, SessionConfig, SessionPacket,
};

/// The number of unacknowledged bytes at which the receiver acknowledges without delay. The peer
/// holds reliable packets, such as fragments, until then, and reuses their memory only afterward.
const MAX_PENDING_ACK_BYTES: u64 = 256 << 10;

/// After this long without a frame, a packet takes a pending acknowledgment along, which saves a
/// write. A busier connection acknowledges many packets at once anyway.
const PIGGYBACK_AFTER: Duration = Duration::from_millis(20);

/// The least time that a leaving node waits for the peer. A peer that is running acknowledges
/// within a round trip, even if its other connection has stalled.
const MIN_LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// One side of a session between two nodes, which outlives individual connections.
///
/// The driver opens connections on request, passes in received frames, and reports when a
/// connection closes. It must report the close before the next connection, so that no frame of an
/// old connection is attributed to a new one.
#[derive(Debug)]
pub(in crate::remote) struct Session<P> {
    config: SessionConfig,
    identity: NodeIdentity,
    /// Whether this side opens connections. If not, it waits for the peer to connect.
    can_dial: bool,
    detector: FailureDetector,
    rng: ChaCha8Rng,
    phase: Phase,
    association_id: u64,
    /// The peer, from the first handshake of the association until it is lost.
    peer: Option<PeerInfo>,
    acks: AckTracker<P>,
    /// The packets to send once the connection is established again.
    pending: VecDeque<P>,
    /// The total size of the pending and unacknowledged packets.
    unacked_bytes: u64,
    /// When the oldest outstanding packet was sent, the peer last acknowledged one, or the
    /// connection was established, whichever is latest.
    waiting_since: Duration,
    timers: Timers<Timer>,
    last_received_at: Duration,
    last_sent_at: Duration,
    /// The number of failed connection attempts since the last successful handshake.
    dial_failures: u32,
    /// Whether to send `Goodbye` once all packets are acknowledged.
    is_leaving: bool,
    /// Whether either side has sent `Goodbye`.
    closed_gracefully: bool,
    idle: IdleState,
    outputs: VecDeque<Output<P>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// There is no connection.
    Disconnected,
    /// `Hello` has been sent, and the peer's `Hello` is awaited.
    Handshaking,
    Established,
    /// The last frame has been sent, and the peer is expected to close the connection.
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
    Forget,
    LeaveTimeout,
}

impl<P: SessionPacket> Session<P> {
    /// Creates a disconnected session. If `can_dial` is set, it dials immediately.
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
            detector: FailureDetector::Session,
            phase: Phase::Disconnected,
            association_id: rng.next_u64(),
            rng,
            peer: None,
            acks: AckTracker::default(),
            pending: VecDeque::new(),
            unacked_bytes: 0,
            waiting_since: Duration::ZERO,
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

    /// Returns the total size of the packets that the peer has not acknowledged, in bytes.
    pub(in crate::remote) const fn unacked_bytes(&self) -> u64 {
        self.unacked_bytes
    }

    /// Returns since when packets have waited without any being acknowledged, if there are some.
    pub(in crate::remote) fn waiting_since(&self) -> Option<Duration> {
        (self.unacked_bytes > 0).then_some(self.waiting_since)
    }

    /// Returns `true` if either side sent `Goodbye`. Acknowledged packets are then not lost.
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

        if self.is_leaving {
            self.fail_packet(packet, DeliveryOutcome::Unreachable);
            return;
        }

        match self.phase {
            Phase::Established if !self.idle.is_close_agreed => self.transmit(now, packet),
            Phase::Disconnected | Phase::Handshaking | Phase::Established
                if self.peer.is_some() =>
            {
                self.pending.push_back(packet);
            }
            _ => {
                self.fail_packet(packet, DeliveryOutcome::Unreachable);
                return;
            }
        }

        if self.unacked_bytes == 0 {
            self.waiting_since = now;
        }

        self.unacked_bytes += size;
    }

    fn transmit(&mut self, now: Duration, packet: P) {
        self.idle = IdleState::active_at(now);
        if packet.follows_ack() || self.last_sent_at + PIGGYBACK_AFTER <= now {
            self.send_ack(now);
        }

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

    /// Reports all outstanding packets as undelivered: sent ones with `outcome`, and unsent ones as
    /// unreachable.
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
        self.acks.record_received(&packet);
        self.outputs.push_back(Output::Received(packet));

        if self.acks.pending_acks() >= self.config.max_pending_acks
            || self.acks.pending_bytes() >= MAX_PENDING_ACK_BYTES
        {
            self.send_ack(now);
        } else if self.acks.pending_acks() == 1 {
            self.timers
                .set(Timer::DelayedAck, now + self.config.ack_delay);
        }

        let was_close_agreed = self.idle.is_close_agreed;
        self.idle = IdleState::active_at(now);
        if was_close_agreed {
            // This packet cancels the idle close, so send the packets that were waiting for it.
            self.flush_pending(now);
        }
    }

    fn send_ack(&mut self, now: Duration) {
        if self.acks.pending_acks() > 0 {
            self.timers.cancel(&Timer::DelayedAck);
            let ack_seq = self.acks.take_ack();
            self.write_frame(now, Frame::Ack(ack_seq));
        }
    }

    fn handle_ack(&mut self, now: Duration, ack_seq: u64) {
        let Ok(size) = self.acks.handle_ack(ack_seq) else {
            self.close_on_violation("invalid acknowledgment number");
            return;
        };

        self.unacked_bytes -= size;
        if size > 0 {
            self.waiting_since = now;
        }

        if self.is_leaving && size > 0 {
            // The peer is making progress, so extend the timeout.
            self.timers
                .set(Timer::LeaveTimeout, now + self.config.leave_timeout);
        }

        self.maybe_send_goodbye(now);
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
            (Phase::Established, Frame::Ack(ack_seq)) => self.handle_ack(now, ack_seq),
            // The peer acknowledged all it received before `Goodbye`, and accepts nothing after it.
            (Phase::Established | Phase::Closing, Frame::Goodbye) => {
                self.closed_gracefully = true;
                self.close(DeliveryOutcome::Unreachable);
            }
            (Phase::Closing, Frame::Refused(_)) => self.close(DeliveryOutcome::Unreachable),
            (Phase::Established, Frame::IdleClose) => self.handle_idle_close(now),
            (Phase::Established, Frame::Heartbeat) => self.send_ack(now),
            (Phase::Closing | Phase::Disconnected | Phase::Closed, _) => {}
            _ => self.close_on_violation("unexpected frame for the session state"),
        }
    }

    fn close_on_violation(&mut self, reason: &'static str) {
        self.emit(Event::ProtocolViolation(reason));
        self.close(DeliveryOutcome::Unknown);
    }

    /// Closes the connection and the session. Unacknowledged packets fail with `outcome`.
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

    fn leave(&mut self, now: Duration, waited: Duration) {
        self.is_leaving = true;

        // An idle connection is reopened to send `Goodbye`, or is being reopened already.
        let is_reconnecting =
            !self.pending.is_empty() && self.timers.get(&Timer::PeerLost).is_none();
        let was_idle = self.wake_from_idle(now);
        let can_say_goodbye = was_idle || self.phase == Phase::Established || is_reconnecting;
        if !can_say_goodbye {
            self.close(DeliveryOutcome::Unknown);
            return;
        }

        // A silent peer is waited for once, and not once for each of its sessions.
        let timeout = self.config.leave_timeout.saturating_sub(waited);
        self.timers
            .set(Timer::LeaveTimeout, now + timeout.max(MIN_LEAVE_TIMEOUT));

        if self.phase == Phase::Established && !self.acks.is_all_acked() {
            // The peer acknowledges at once when it gets a heartbeat, instead of after a delay.
            self.write_frame(now, Frame::Heartbeat);
        }

        self.maybe_send_goodbye(now);
    }

    fn maybe_send_goodbye(&mut self, now: Duration) {
        let is_drained = self.acks.is_all_acked() && self.pending.is_empty();
        let is_established = self.phase == Phase::Established && !self.idle.is_close_agreed;
        if self.is_leaving && is_established && is_drained {
            self.send_ack(now);
            self.write_frame(now, Frame::Goodbye);
            self.closed_gracefully = true;

            let deadline = self.timers.get(&Timer::LeaveTimeout);
            self.start_closing(deadline.expect("a leaving session has a timeout"));
        }
    }

    /// Waits until `deadline` for the peer to close the connection, which ensures that it reads the
    /// last frame.
    fn start_closing(&mut self, deadline: Duration) {
        self.phase = Phase::Closing;
        self.timers = Timers::new();
        self.timers.set(Timer::LeaveTimeout, deadline);
    }

    fn handle_disconnect(&mut self, now: Duration) {
        match self.phase {
            // A dial has failed.
            Phase::Disconnected => self.schedule_reconnect(now),
            Phase::Closed => {}
            Phase::Closing => self.close(DeliveryOutcome::Unknown),
            Phase::Established if self.idle.is_close_agreed => self.enter_idle(now),
            Phase::Established if self.is_leaving => self.close(DeliveryOutcome::Unknown),
            Phase::Established => {
                self.emit(Event::Disconnected);
                self.enter_disconnected(now);
            }
            Phase::Handshaking => self.enter_disconnected(now),
        }
    }

    /// Stops the timers of the lost connection, and waits for the next one.
    fn enter_disconnected(&mut self, now: Duration) {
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
            self.start_down_timer(now);
        }

        self.schedule_reconnect(now);
    }

    fn start_down_timer(&mut self, now: Duration) {
        let down_after = self.config.down_after(self.detector);
        self.timers.set(Timer::PeerLost, now + down_after);
    }

    fn set_detector(&mut self, now: Duration, detector: FailureDetector) {
        let previous = std::mem::replace(&mut self.detector, detector);
        let has_changed = self.config.down_after(previous) != self.config.down_after(detector);
        let is_connecting = matches!(self.phase, Phase::Disconnected | Phase::Handshaking);

        if has_changed && is_connecting && self.peer.is_some() {
            // Only an open connection shows a failure to the session.
            self.wake_from_idle(now);
            self.start_down_timer(now);
        }
    }

    fn schedule_reconnect(&mut self, now: Duration) {
        if self.can_dial {
            let backoff = &self.config.reconnect_backoff;
            let delay = backoff.delay_with_rng(self.dial_failures, None, &mut self.rng);
            self.dial_failures = self.dial_failures.saturating_add(1);
            self.timers.set(Timer::Dial, now + delay);
        } else if self.peer.is_none() {
            self.expect_connection(now);
        }
    }

    /// Closes an unusable connection and schedules a reconnect.
    fn disconnect(&mut self, now: Duration) {
        self.outputs.push_back(Output::Close);
        self.handle_disconnect(now);
    }

    /// Ends the association and fails all outstanding packets. If the peer returns, a new
    /// association starts.
    fn mark_peer_lost(&mut self, now: Duration) {
        if self.peer.take().is_none() {
            return;
        }

        if matches!(self.phase, Phase::Handshaking | Phase::Established) {
            // The `Hello` sent on this connection names the association that is ending.
            self.disconnect(now);
        }

        self.timers.cancel(&Timer::PeerLost);
        self.fail_all_packets(DeliveryOutcome::Unknown);
        self.association_id = self.rng.next_u64();
        self.emit(Event::PeerLost);
    }

    /// Marks the peer as lost, and limits the time for which it is redialed.
    fn mark_down(&mut self, now: Duration) {
        self.mark_peer_lost(now);

        if let Some(forget_after) = self.config.forget_after
            && matches!(self.phase, Phase::Disconnected | Phase::Handshaking)
        {
            self.timers.set(Timer::Forget, now + forget_after);
        }
    }

    fn handle_timer(&mut self, now: Duration, timer: Timer) {
        match timer {
            Timer::Dial => {
                self.outputs.push_back(Output::Dial);
                self.timers
                    .set(Timer::Dial, now + self.config.handshake_timeout);
            }
            Timer::HandshakeTimeout if self.phase == Phase::Disconnected => {
                self.close(DeliveryOutcome::Unreachable);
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
                let deadline = self.last_received_at + self.config.heartbeat_timeout;
                if deadline <= now {
                    self.disconnect(now);
                } else {
                    self.timers.set(Timer::HeartbeatTimeout, deadline);
                }
            }
            Timer::DelayedAck => self.send_ack(now),
            Timer::PeerLost => self.mark_peer_lost(now),
            Timer::Forget => self.close(DeliveryOutcome::Unreachable),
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
            Input::SetDetector(detector) => self.set_detector(now, detector),
            Input::Connected if self.phase == Phase::Closed => {
                self.outputs.push_back(Output::Close);
            }
            Input::Connected => {
                self.handle_disconnect(now);
                self.send_hello(now);
            }
            Input::Disconnected => self.handle_disconnect(now),
            Input::Frame(frame) => self.handle_frame(now, frame),
            Input::Send(packet) => self.send(now, packet),
            Input::ProtocolViolation(reason) => self.close_on_violation(reason),
            Input::MarkDown => self.mark_down(now),
            Input::Leave { waited } => self.leave(now, waited),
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

impl<P: SessionPacket> Session<P> {
    /// Starts the timer that closes the session unless the peer connects in time.
    fn expect_connection(&mut self, now: Duration) {
        let deadline = now + self.config.handshake_timeout;
        self.timers.set(Timer::HandshakeTimeout, deadline);
    }

    /// Starts the handshake on a new connection.
    fn send_hello(&mut self, now: Duration) {
        self.phase = Phase::Handshaking;
        self.timers.cancel(&Timer::Dial);
        let deadline = now + self.config.handshake_timeout;
        self.timers.set(Timer::HandshakeTimeout, deadline);

        let ack_seq = self.acks.take_ack();
        let hello = Hello {
            identity: self.identity.clone(),
            association_id: self.association_id,
            resume: self.peer.as_ref().map(|peer| Resume {
                association_id: peer.association_id,
                ack_seq,
            }),
        };

        self.write_frame(now, Frame::Hello(hello));
    }

    /// Completes the handshake. Resumes the association if both sides still have it, and otherwise
    /// starts a new one.
    fn handle_hello(&mut self, now: Duration, hello: Hello) {
        if let Some(refusal) = self.identity.incompatibility_with(&hello.identity) {
            self.refuse(now, refusal);
            return;
        }

        let version = self.identity.versions.negotiate(hello.identity.versions);
        let NodeIdentity {
            name, generation, ..
        } = hello.identity;
        let peer = PeerInfo {
            name,
            generation,
            association_id: hello.association_id,
            version: version.expect("compatible nodes have a version in common"),
        };

        let is_known = self.peer.as_ref() == Some(&peer);
        let resume = hello
            .resume
            .filter(|resume| is_known && resume.association_id == self.association_id);

        let mut unacked = None;
        if let Some(resume) = resume {
            let Ok(packets) = self.acks.resume(resume.ack_seq) else {
                self.close_on_violation("invalid acknowledgment number");
                return;
            };
            unacked = Some(packets);
        }

        let resumed = unacked.is_some();
        if !resumed && self.peer.is_some() {
            self.fail_all_packets(DeliveryOutcome::Unknown);
            self.emit(Event::PeerLost);
        }

        self.establish(now);
        self.peer = Some(peer.clone());
        self.emit(Event::Established { peer, resumed });

        // Of the packets that the peer has not received, only the reliable ones are sent again.
        self.unacked_bytes = self.pending.iter().map(SessionPacket::buffered_size).sum();
        for packet in unacked.into_iter().flatten() {
            if packet.is_reliable() {
                self.unacked_bytes += packet.buffered_size();
                self.transmit(now, packet);
            } else {
                self.fail_packet(packet, DeliveryOutcome::Unreachable);
            }
        }

        self.flush_pending(now);
    }

    fn establish(&mut self, now: Duration) {
        self.phase = Phase::Established;
        self.dial_failures = 0;
        self.waiting_since = now;
        self.idle = IdleState::active_at(now);
        self.timers.cancel(&Timer::HandshakeTimeout);
        self.timers.cancel(&Timer::PeerLost);
        self.timers.cancel(&Timer::Forget);
        self.timers
            .set(Timer::Heartbeat, now + self.config.heartbeat_interval);
        self.timers
            .set(Timer::HeartbeatTimeout, now + self.config.heartbeat_timeout);
    }

    fn refuse(&mut self, now: Duration, refusal: HandshakeRefusal) {
        self.write_frame(now, Frame::Refused(refusal.clone()));
        self.fail_all_packets(DeliveryOutcome::Unknown);
        self.emit(Event::Refused(refusal));
        self.start_closing(now + self.config.handshake_timeout);
    }
}

/// The state for closing idle connections.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct IdleState {
    /// The time at which the last packet was sent or received.
    last_packet_at: Duration,
    /// Whether this side has agreed to an idle close and has received no packet since.
    is_close_agreed: bool,
    /// Whether the connection has been closed by agreement.
    is_closed: bool,
}

impl IdleState {
    fn active_at(now: Duration) -> Self {
        Self {
            last_packet_at: now,
            ..Self::default()
        }
    }
}

impl<P: SessionPacket> Session<P> {
    /// Returns `true` if there has been no packet for `fraction` of the idle timeout. A side that
    /// cannot dial is never idle, because it could not reopen the connection to send.
    fn is_idle(&self, now: Duration, fraction: f64) -> bool {
        let has_elapsed = |idle_timeout: Duration| {
            self.idle.last_packet_at + idle_timeout.mul_f64(fraction) <= now
        };

        self.can_dial
            && !self.is_leaving
            && self.acks.is_all_acked()
            && self
                .config
                .idle_timeout(self.detector)
                .is_some_and(has_elapsed)
    }

    /// Returns `true` if this node offers and performs the close of an idle connection, which the
    /// node with the smaller name does. The other node's `IdleClose` is then always an agreement.
    fn initiates_idle_close(&self) -> bool {
        self.peer
            .as_ref()
            .is_some_and(|peer| self.identity.name < peer.name)
    }

    /// Offers to close the connection if the idle timeout has elapsed.
    fn maybe_offer_idle_close(&mut self, now: Duration) {
        if self.initiates_idle_close() && self.is_idle(now, 1.0) {
            self.write_frame(now, Frame::IdleClose);
        }
    }

    /// Handles the peer's offer or agreement to close an idle connection. Both sides saw the last
    /// packet at nearly the same time, so half of the idle timeout is enough to accept.
    fn handle_idle_close(&mut self, now: Duration) {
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

    /// Enters the idle state after both nodes agreed to close the connection, and redials if there
    /// is already a need to send.
    fn enter_idle(&mut self, now: Duration) {
        self.phase = Phase::Disconnected;
        self.timers = Timers::new();
        self.idle.is_closed = true;

        if self.is_leaving {
            self.leave(now, Duration::ZERO);
        } else if !self.pending.is_empty() {
            self.wake_from_idle(now);
        }
    }

    /// Dials if the connection was closed for being idle. Returns whether it was.
    fn wake_from_idle(&mut self, now: Duration) -> bool {
        let was_idle = std::mem::take(&mut self.idle.is_closed);
        if was_idle {
            self.timers.set(Timer::Dial, now);
        }

        was_idle
    }
}
