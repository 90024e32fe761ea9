//! [`AckTracker`]: sequence numbers and cumulative acknowledgments.

use std::collections::VecDeque;

use super::SessionPacket;

/// The error for an acknowledgment that is inconsistent with the packets sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct InvalidAck;

/// The sequence numbers of a session in both directions. They continue across reconnects.
#[derive(Debug, Clone)]
pub(super) struct AckTracker<P> {
    /// The sequence number of the last packet sent.
    sent_seq: u64,
    /// The unacknowledged packets, oldest first. The last one has the number `sent_seq`.
    unacked: VecDeque<P>,
    /// The sequence number of the last packet received.
    received_seq: u64,
    /// The last sequence number acknowledged to the peer.
    last_ack_sent: u64,
    /// The total size of the received packets that are not yet acknowledged, in bytes.
    pending_bytes: u64,
}

impl<P> Default for AckTracker<P> {
    fn default() -> Self {
        Self {
            sent_seq: 0,
            unacked: VecDeque::new(),
            received_seq: 0,
            last_ack_sent: 0,
            pending_bytes: 0,
        }
    }
}

impl<P: SessionPacket> AckTracker<P> {
    pub(super) fn record_sent(&mut self, packet: P) {
        self.sent_seq += 1;
        self.unacked.push_back(packet);
    }

    /// Returns the sequence number of the last packet that the peer has acknowledged.
    fn acked_seq(&self) -> u64 {
        self.sent_seq - self.unacked.len() as u64
    }

    /// Removes the packets up to and including `ack_seq`, and returns their total size in bytes.
    pub(super) fn handle_ack(&mut self, ack_seq: u64) -> Result<u64, InvalidAck> {
        if ack_seq > self.sent_seq {
            return Err(InvalidAck);
        }

        let newly_acked = ack_seq.saturating_sub(self.acked_seq()) as usize;
        let size = self
            .unacked
            .drain(..newly_acked)
            .map(|packet| packet.buffered_size())
            .sum();
        Ok(size)
    }

    /// Resumes on a new connection, given that the peer has received packets up to `ack_seq`.
    /// Returns the later packets, whose sequence numbers are reused.
    pub(super) fn resume(&mut self, ack_seq: u64) -> Result<VecDeque<P>, InvalidAck> {
        if ack_seq < self.acked_seq() {
            return Err(InvalidAck);
        }

        self.handle_ack(ack_seq)?;
        self.sent_seq = ack_seq;
        Ok(std::mem::take(&mut self.unacked))
    }

    /// Counts a received packet.
    pub(super) fn record_received(&mut self, packet: &P) {
        self.received_seq += 1;
        self.pending_bytes += packet.buffered_size();
    }

    /// Returns the total size of the received packets that are not yet acknowledged, in bytes.
    pub(super) const fn pending_bytes(&self) -> u64 {
        self.pending_bytes
    }

    /// Returns the number of received packets that are not yet acknowledged.
    pub(super) const fn pending_acks(&self) -> u64 {
        self.received_seq - self.last_ack_sent
    }

    /// Returns the sequence number to acknowledge and records it as acknowledged.
    pub(super) fn take_ack(&mut self) -> u64 {
        self.last_ack_sent = self.received_seq;
        self.pending_bytes = 0;
        self.received_seq
    }

    /// Returns `true` if the peer has acknowledged every sent packet.
    pub(super) fn is_all_acked(&self) -> bool {
        self.unacked.is_empty()
    }

    /// Returns the unacknowledged packets, oldest first.
    pub(super) fn into_unacked(self) -> VecDeque<P> {
        self.unacked
    }
}
