//! [`Peers`]: the other nodes that share a limit.

use std::collections::BTreeMap;
use std::time::Duration;

use greenroom_machine::NodeName;

use super::LEASE_DURATION;

/// How long a share is reserved for a new member that has not sent anything. It may not run this
/// limiter at all.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The most peers that are tracked, which bounds the memory if shares are never reclaimed. It is
/// far more than heartbeats between all pairs are suitable for.
const MAX_PEERS: usize = 4_096;

#[derive(Debug, Clone, Default)]
pub(super) struct Peers {
    /// The other members of the cluster, in ascending order. Only they can be sent messages.
    members: Vec<NodeName>,
    /// The nodes that have a share of the limit.
    shares: BTreeMap<NodeName, Share>,
}

#[derive(Debug, Clone, Default)]
struct Share {
    reachable_until: Duration,
    reserved_until: Duration,
    /// Whether its node has been heard, and is not leaving. If that falls silent, it may still be
    /// admitting calls on the other side of a partition.
    is_in_use: bool,
}

impl Peers {
    pub(super) fn members(&self) -> &[NodeName] {
        &self.members
    }

    /// Replaces the members. A removed one keeps its share, because it may only be partitioned.
    pub(super) fn set_members(&mut self, now: Duration, mut members: Vec<NodeName>) {
        members.sort_unstable();
        for member in &members {
            if self.members.binary_search(member).is_err()
                && let Some(share) = self.share(member)
            {
                share.reserved_until = share.reserved_until.max(now + JOIN_TIMEOUT);
            }
        }

        self.members = members;
    }

    /// Records a message from `peer`, and reserves its share for `reservation`. That is `None` if
    /// the peer is leaving. Returns `false` if there are too many peers to track this one.
    pub(super) fn record(
        &mut self,
        now: Duration,
        peer: &NodeName,
        reservation: Option<Duration>,
    ) -> bool {
        let Some(share) = self.share(peer) else {
            return false;
        };

        share.is_in_use = reservation.is_some();
        share.reachable_until = now + LEASE_DURATION;
        share.reserved_until =
            now.saturating_add(reservation.unwrap_or_default().max(LEASE_DURATION));
        true
    }

    /// Forgets the nodes whose share is no longer reserved, unless they may still use it.
    pub(super) fn reclaim_unused(&mut self, now: Duration) {
        self.shares
            .retain(|_, share| share.is_in_use || now < share.reserved_until);
    }

    /// Forgets all nodes whose share is no longer reserved.
    pub(super) fn reclaim_all(&mut self, now: Duration) {
        self.shares.retain(|_, share| now < share.reserved_until);
    }

    /// Returns whether a node has kept its share beyond the reservation.
    pub(super) fn has_overdue(&self, now: Duration) -> bool {
        self.shares
            .values()
            .any(|share| now >= share.reserved_until)
    }

    /// Returns the nodes that have fallen silent without leaving.
    pub(super) fn silent(&self, now: Duration) -> impl Iterator<Item = &NodeName> {
        let shares = self.shares.iter();
        shares
            .filter(move |(_, share)| share.is_in_use && now >= share.reachable_until)
            .map(|(node, _)| node)
    }

    pub(super) fn share_count(&self) -> u32 {
        self.shares.len() as u32
    }

    /// Returns the members that have sent a message recently, in ascending order.
    pub(super) fn reachable(&self, now: Duration) -> impl Iterator<Item = &NodeName> {
        self.members.iter().filter(move |member| {
            let share = self.shares.get(*member);
            share.is_some_and(|share| now < share.reachable_until)
        })
    }

    fn share(&mut self, peer: &NodeName) -> Option<&mut Share> {
        if self.shares.len() >= MAX_PEERS && !self.shares.contains_key(peer) {
            return None;
        }

        Some(self.shares.entry(peer.clone()).or_default())
    }
}
