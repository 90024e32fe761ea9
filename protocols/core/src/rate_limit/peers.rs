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

    /// Records a message from `peer`, and reserves its share for `reservation`. Returns `false` if
    /// there are too many peers to track this one.
    pub(super) fn record(&mut self, now: Duration, peer: &NodeName, reservation: Duration) -> bool {
        let Some(share) = self.share(peer) else {
            return false;
        };

        share.reachable_until = now + LEASE_DURATION;
        share.reserved_until = now.saturating_add(reservation.max(LEASE_DURATION));
        true
    }

    /// Forgets the nodes whose share is no longer reserved.
    pub(super) fn reclaim(&mut self, now: Duration) {
        self.shares.retain(|_, share| now < share.reserved_until);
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
