//! [`InvalidationLog`] and [`Peer`]: the reliable broadcast of a node's invalidations.

use std::collections::VecDeque;
use std::time::Duration;

use super::message::Body;

/// The latest invalidations of the local node, with sequence numbers from 1.
#[derive(Debug, Default)]
pub(super) struct InvalidationLog {
    /// The number of invalidations that are no longer retained.
    discarded: u64,
    keys: VecDeque<String>,
}

impl InvalidationLog {
    pub(super) fn last(&self) -> u64 {
        self.discarded + self.keys.len() as u64
    }

    pub(super) fn push(&mut self, key: String, capacity: usize) {
        if self.keys.len() >= capacity {
            self.keys.pop_front();
            self.discarded += 1;
        }
        self.keys.push_back(key);
    }
}

/// The state of the invalidations to and from another node.
#[derive(Debug, Default)]
pub(super) struct Peer {
    /// The random ID of the generation that this node last heard from.
    pub(super) generation: u64,
    pub(super) heard_at: Duration,
    /// This node has applied all of the peer's invalidations up to this sequence number.
    pub(super) applied: u64,
    /// The peer has confirmed all local invalidations up to this sequence number.
    pub(super) confirmed: u64,
    /// The last local invalidation that was sent to the peer.
    pub(super) sent: u64,
    /// The sequence number of the last local invalidation that did not wait for the peer. `None` if
    /// the peer is not a member or has timed out.
    pub(super) live_since: Option<u64>,
    /// Whether it has stopped being live without leaving. It may still serve values on the other
    /// side of a partition.
    pub(super) is_lost: bool,
}

impl Peer {
    /// Returns whether gets may be routed to the peer. It must first apply the invalidations that
    /// completed without it, or a caller could read a value that it has invalidated.
    pub(super) fn is_host(&self) -> bool {
        self.live_since.is_some_and(|last| self.confirmed >= last)
    }

    /// Returns the unconfirmed invalidations, unless a batch is in flight. Batches thus grow with
    /// the load, and arrive in order.
    pub(super) fn next_batch<V>(&mut self, log: &InvalidationLog) -> Option<Body<V>> {
        let is_in_flight = self.sent > self.confirmed;
        if self.live_since.is_none() || is_in_flight || self.confirmed >= log.last() {
            return None;
        }

        self.sent = log.last();

        let after = self.confirmed.max(log.discarded);
        let keys = log
            .keys
            .range((after - log.discarded) as usize..)
            .cloned()
            .collect();
        Some(Body::Invalidate { after, keys })
    }
}
