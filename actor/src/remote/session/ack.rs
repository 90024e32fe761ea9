//! [`Ledger`]: which parcels were written, and which were taken.

use std::collections::VecDeque;

use super::SessionPacket;

/// The other side has taken what was never written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct InvalidAck;

/// What went over a link in both directions, by numbers that go on over its connections.
#[derive(Debug, Clone)]
pub(super) struct AckTracker<P> {
    /// The number of the last parcel that was written.
    sent_seq: u64,
    /// Those of which it is not known whether they were taken, up to the last.
    unacked: VecDeque<P>,
    /// The number of the last parcel that came in.
    received_seq: u64,
    /// What the other side was told of that.
    last_ack_sent: u64,
}

impl<P> Default for AckTracker<P> {
    fn default() -> Self {
        Self {
            sent_seq: 0,
            unacked: VecDeque::new(),
            received_seq: 0,
            last_ack_sent: 0,
        }
    }
}

impl<P: SessionPacket> AckTracker<P> {
    pub(super) fn record_sent(&mut self, packet: P) {
        self.sent_seq += 1;
        self.unacked.push_back(packet);
    }

    /// The other side has taken all up to this number: says what those weigh that were open.
    pub(super) fn handle_ack(&mut self, ack_seq: u64) -> Result<u64, InvalidAck> {
        let acked_seq = self.sent_seq - self.unacked.len() as u64;
        if ack_seq > self.sent_seq {
            return Err(InvalidAck);
        }
        let newly_acked = ack_seq.saturating_sub(acked_seq) as usize;
        Ok(self
            .unacked
            .drain(..newly_acked)
            .map(|packet| packet.buffered_size())
            .sum())
    }

    /// Another connection has begun, and the other side has taken all up to this number of what was
    /// written before: hands out the rest, whose numbers are free again.
    pub(super) fn resume(&mut self, ack_seq: u64) -> Result<VecDeque<P>, InvalidAck> {
        let acked_seq = self.sent_seq - self.unacked.len() as u64;
        if ack_seq < acked_seq {
            return Err(InvalidAck);
        }
        self.handle_ack(ack_seq)?;
        self.sent_seq = ack_seq;
        Ok(std::mem::take(&mut self.unacked))
    }

    /// One came in.
    pub(super) fn record_received(&mut self) {
        self.received_seq += 1;
    }

    /// How many have come in of which the other side was not told.
    pub(super) const fn pending_acks(&self) -> u64 {
        self.received_seq - self.last_ack_sent
    }

    /// What to tell the other side, which is then told.
    pub(super) fn take_ack(&mut self) -> u64 {
        self.last_ack_sent = self.received_seq;
        self.received_seq
    }

    /// Whether all that was written was taken.
    pub(super) fn is_all_acked(&self) -> bool {
        self.unacked.is_empty()
    }

    /// Gives up what was written and is not known to be taken.
    pub(super) fn into_unacked(self) -> VecDeque<P> {
        self.unacked
    }
}
