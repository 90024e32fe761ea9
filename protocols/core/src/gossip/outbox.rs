//! The sending side of user broadcasts.
//!
//! # Design
//!
//! A broadcast is not gossiped, because gossip can miss a member, and nobody would know. The sender
//! keeps it until each member has acknowledged it, or is a member no more. A member has one batch
//! in flight at a time, so a burst travels in full messages and arrives in order.
//!
//! A member stays alive as long as any other reaches it. If the direct link is broken, batches
//! therefore go through another member, as probes do.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::machine::{Gossip, Phase, Timer};
use super::member::MemberState;
use super::member_table::LOCAL_INDEX;
use super::message::{Body, BroadcastPayload, Route};
use super::self_updates::BROADCAST_DRAIN_TIMEOUT;

/// The number of broadcasts that may wait for acknowledgments. At this number, the owner of a
/// [`Gossip`] must wait for [`Gossip::pending_broadcasts`] to fall.
pub const MAX_PENDING_BROADCASTS: usize = 1_024;

/// The number of probe intervals, from its first peer, in which a node learns of the other members.
const JOIN_INTERVALS: u32 = 3;

/// The broadcasts of this node that some member may still need.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Outbox {
    /// Distinguishes these sequence numbers from those of an earlier run of the protocol.
    stream: u64,
    log: VecDeque<Logged>,
    /// The sequence number of the first broadcast in the log.
    first_seq: u64,
    /// The members that lack a broadcast, by their index in the member table.
    cursors: BTreeMap<u32, Cursor>,
    first_peer_at: Option<Duration>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Logged {
    payload: BroadcastPayload,
    /// The number of members that have not acknowledged it. It never falls along the log.
    waiting: usize,
}

/// The batch in flight to one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Cursor {
    /// The first broadcast that the member has not acknowledged.
    next_seq: u64,
    sent_at: Duration,
    /// The index of the member that relays the batch, if it is not sent directly.
    relay: Option<u32>,
}

impl Outbox {
    pub(super) const fn new(stream: u64) -> Self {
        Self {
            stream,
            log: VecDeque::new(),
            first_seq: 0,
            cursors: BTreeMap::new(),
            first_peer_at: None,
        }
    }

    pub(super) fn record_peer(&mut self, now: Duration) {
        self.first_peer_at.get_or_insert(now);
    }

    fn end_seq(&self) -> u64 {
        self.first_seq + self.log.len() as u64
    }

    const fn position(&self, seq: u64) -> usize {
        (seq - self.first_seq) as usize
    }

    /// Records that one member no longer needs the broadcasts from `start` up to `end`.
    fn settle(&mut self, start: u64, end: u64) {
        let positions = self.position(start)..self.position(end);
        for logged in self.log.range_mut(positions) {
            logged.waiting -= 1;
        }
    }
}

impl<A: Clone + Eq> Gossip<A> {
    /// Returns the number of this node's broadcasts that some member has not acknowledged. They are
    /// the latest ones.
    #[must_use]
    pub fn pending_broadcasts(&self) -> usize {
        let log = &self.outbox.log;
        log.len() - log.partition_point(|logged| logged.waiting == 0)
    }

    pub(super) fn broadcast(&mut self, now: Duration, payload: BroadcastPayload) {
        if self.phase != Phase::Active {
            return;
        }

        let seq = self.outbox.end_seq();
        let waiting = self.peer_count() as usize;
        self.outbox.log.push_back(Logged { payload, waiting });

        // In a burst, all members have a batch in flight already.
        if self.outbox.cursors.len() < waiting {
            for index in self.table.active_peers().collect::<Vec<_>>() {
                if !self.outbox.cursors.contains_key(&index) {
                    self.send_batch(now, index, seq, None);
                }
            }
        }

        debug_assert_eq!(self.outbox.cursors.len(), waiting);
        self.trim_outbox(now);
    }

    /// Returns whether this node may still lack members that were there before it.
    fn is_joining(&self, now: Duration) -> bool {
        let duration = self.config.probe_interval * JOIN_INTERVALS;
        let first_peer_at = self.outbox.first_peer_at;
        first_peer_at.is_none_or(|since| now < since + duration)
    }

    /// Sends the new member at `index` what this node has broadcast while it was joining.
    pub(super) fn send_early_broadcasts(&mut self, now: Duration, index: u32) {
        if self.phase == Phase::Active && self.is_joining(now) && !self.outbox.log.is_empty() {
            for logged in &mut self.outbox.log {
                logged.waiting += 1;
            }

            self.send_batch(now, index, self.outbox.first_seq, None);
        }
    }

    fn trim_outbox(&mut self, now: Duration) {
        let retained = if self.is_joining(now) {
            MAX_PENDING_BROADCASTS
        } else {
            0
        };

        let outbox = &mut self.outbox;
        while outbox.log.len() > retained && outbox.log[0].waiting == 0 {
            outbox.log.pop_front();
            outbox.first_seq += 1;
        }
    }

    /// Sends the member at `index` as many broadcasts from `next_seq` on as fit in a message.
    fn send_batch(&mut self, now: Duration, index: u32, next_seq: u64, relay: Option<u32>) {
        /// The most bytes that the length of a payload takes.
        const LENGTH_SIZE: usize = 2;

        let mut size = 0;
        let unsent = self.outbox.log.range(self.outbox.position(next_seq)..);
        let payloads = unsent
            .map(|logged| logged.payload.clone())
            .take_while(|payload| {
                let has_room = size < self.config.max_piggyback_bytes;
                size += LENGTH_SIZE + payload.len();
                has_room
            })
            .collect();

        let body = Body::Broadcasts {
            route: Route {
                origin: self.local_member().id.clone(),
                receiver: self.table.get(index).member.id.clone(),
                stream: self.outbox.stream,
            },
            first_seq: next_seq,
            payloads,
        };
        let next_hop = self.table.get(relay.unwrap_or(index));
        self.send_with_updates(next_hop.member.address.clone(), body, Vec::new());

        let cursor = Cursor {
            next_seq,
            sent_at: now,
            relay,
        };
        self.outbox.cursors.insert(index, cursor);

        if self.timers.get(&Timer::ResendBroadcasts).is_none() {
            self.timers
                .set(Timer::ResendBroadcasts, now + self.config.probe_timeout);
        }
    }

    /// Repeats the batches whose acknowledgment is overdue, in turn through a relay and directly.
    pub(super) fn resend_broadcasts(&mut self, now: Duration) {
        let timeout = self.config.probe_timeout;
        for (index, cursor) in self.outbox.cursors.clone() {
            if cursor.sent_at + timeout > now {
                continue;
            }

            let relay = match cursor.relay {
                Some(_) => None,
                None => self.random_helpers(1, index).pop(),
            };
            self.send_batch(now, index, cursor.next_seq, relay);
        }

        let cursors = self.outbox.cursors.values();
        if let Some(oldest) = cursors.map(|cursor| cursor.sent_at).min() {
            self.timers.set(Timer::ResendBroadcasts, oldest + timeout);
        }
    }

    /// Handles the acknowledgment of all broadcasts before `next_seq`.
    pub(super) fn handle_broadcast_ack(&mut self, now: Duration, route: &Route, next_seq: u64) {
        let Some(index) = self.table.find_process(&route.receiver) else {
            return;
        };
        let Some(&cursor) = self.outbox.cursors.get(&index) else {
            return;
        };

        let end_seq = self.outbox.end_seq();
        if route.stream != self.outbox.stream || next_seq <= cursor.next_seq || next_seq > end_seq {
            return;
        }

        if self.timers.get(&Timer::Leave).is_some() {
            self.timers.set(Timer::Leave, now + BROADCAST_DRAIN_TIMEOUT);
        }

        self.outbox.settle(cursor.next_seq, next_seq);
        if next_seq == end_seq {
            self.outbox.cursors.remove(&index);
        } else {
            let is_usable = |relay: &u32| self.table.get(*relay).state() == MemberState::Alive;
            self.send_batch(now, index, next_seq, cursor.relay.filter(is_usable));
        }

        self.trim_outbox(now);
    }

    /// Stops waiting for the member at `index`.
    pub(super) fn cancel_broadcasts(&mut self, now: Duration, index: u32) {
        debug_assert_ne!(index, LOCAL_INDEX);
        if let Some(cursor) = self.outbox.cursors.remove(&index) {
            self.outbox.settle(cursor.next_seq, self.outbox.end_seq());
            self.trim_outbox(now);
        }
    }
}

#[cfg(test)]
impl Outbox {
    /// Checks the counts of the log against the cursors.
    pub(super) fn check_invariants(&self) {
        for (seq, logged) in (self.first_seq..).zip(&self.log) {
            let behind = self.cursors.values().filter(|at| at.next_seq <= seq);
            assert_eq!(logged.waiting, behind.count());
        }

        let logged = self.first_seq..self.end_seq();
        assert!(
            self.cursors
                .values()
                .all(|at| logged.contains(&at.next_seq))
        );
    }
}
