//! How two nodes find out who is there, and where to go on.

use std::time::Duration;

use super::super::{
    DeliveryOutcome, Event, Frame, HandshakeRefusal, Hello, NodeIdentity, PeerInfo, Resume,
    SessionPacket,
};
use super::resting::IdleState;
use super::{Phase, Session, Timer};

impl<P: SessionPacket> Session<P> {
    /// It ends if the other side does not call within the time for a greeting.
    pub(super) fn expect_connection(&mut self, now: Duration) {
        let deadline = now + self.config.handshake_timeout;
        self.timers.set(Timer::HandshakeTimeout, deadline);
    }

    /// There is a connection: says who is here.
    pub(super) fn send_hello(&mut self, now: Duration) {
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

    /// The other side has said who it is: goes on where both were, or begins anew.
    pub(super) fn handle_hello(&mut self, now: Duration, hello: Hello) {
        if let Some(refusal) = self.identity.incompatibility_with(&hello.identity) {
            return self.refuse(now, refusal);
        }
        let NodeIdentity {
            name,
            generation: epoch,
            ..
        } = hello.identity;
        let peer = PeerInfo {
            name,
            generation: epoch,
            association_id: hello.association_id,
        };
        let is_known = self.peer.as_ref() == Some(&peer);
        let resume = hello.resume;
        let resume = resume.filter(|it| is_known && it.association_id == self.association_id);
        let unacked = resume.map(|resume| self.acks.resume(resume.ack_seq));
        let Ok(unacked) = unacked.transpose() else {
            return self.close_on_violation("it took parcels that were never written");
        };
        if unacked.is_none() && self.peer.is_some() {
            self.fail_all_packets(DeliveryOutcome::Unknown);
            self.emit(Event::PeerLost);
        }
        self.establish(now);
        self.peer = Some(peer.clone());
        let resumed = unacked.is_some();
        self.emit(Event::Established { peer, resumed });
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
        self.idle = IdleState::active_at(now);
        self.timers.cancel(&Timer::HandshakeTimeout);
        self.timers.cancel(&Timer::PeerLost);
        self.timers
            .set(Timer::Heartbeat, now + self.config.heartbeat_interval);
        self.timers
            .set(Timer::HeartbeatTimeout, now + self.config.heartbeat_timeout);
    }

    fn refuse(&mut self, now: Duration, refusal: HandshakeRefusal) {
        self.write_frame(now, Frame::Refused(refusal.clone()));
        self.fail_all_packets(DeliveryOutcome::Unknown);
        self.emit(Event::Refused(refusal));
        self.start_closing(now);
    }
}
