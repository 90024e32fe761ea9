//! [`Peers`]: the other running members according to the store, and whether gossip reaches them.

use std::collections::BTreeMap;
use std::time::Duration;

use greenroom_protocols::replicated_log::Contact;
use tokio::time::Instant;

use crate::backend::registered_peer::RegisteredPeer;

/// The number of members that serve as gossip seeds. Gossip finds the others.
const MAX_SEEDS: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Peers {
    by_name: BTreeMap<String, Peer>,
    history: History,
}

/// What this node has had to do with others since its start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum History {
    /// Other nodes have been registered all the time.
    #[default]
    Newcomer,
    /// It has been the only node.
    Founder,
    /// It has reached another one.
    Acquainted,
}

#[derive(Debug)]
struct Peer {
    address: String,
    registered_at: Instant,
    reach: Reach,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reach {
    InGossip,
    /// It may be joining or leaving, or have crashed.
    MissingSince(Instant),
    /// It has renewed its registration while it was missing.
    Unreachable,
}

impl Peers {
    /// Replaces the peers with those in `addresses`.
    pub(super) fn update(&mut self, addresses: BTreeMap<String, String>) {
        self.by_name
            .retain(|name, peer| addresses.get(name) == Some(&peer.address));

        if addresses.is_empty() && self.history == History::Newcomer {
            self.history = History::Founder;
        }

        let now = Instant::now();
        for (name, address) in addresses {
            self.by_name.entry(name).or_insert(Peer {
                address,
                registered_at: now,
                reach: Reach::MissingSince(now),
            });
        }
    }

    pub(super) fn seeds(&self) -> Vec<String> {
        let addresses = self.by_name.values().map(|peer| peer.address.clone());
        addresses.take(MAX_SEEDS).collect()
    }

    pub(super) fn list(&self) -> Vec<RegisteredPeer> {
        let peers = self.by_name.iter().map(|(name, peer)| RegisteredPeer {
            name: name.clone(),
            address: peer.address.clone(),
            age: peer.registered_at.elapsed(),
        });

        peers.collect()
    }

    /// Records which peers are members in gossip. Returns the names and addresses of those that
    /// have now been missing for longer than `patience`.
    pub(super) fn check_reach(
        &mut self,
        is_in_gossip: impl Fn(&str) -> bool,
        patience: Duration,
    ) -> Vec<(String, String)> {
        let mut unreachable = Vec::new();
        for (name, peer) in &mut self.by_name {
            peer.reach = match peer.reach {
                _ if is_in_gossip(name) => {
                    self.history = History::Acquainted;
                    Reach::InGossip
                }
                Reach::InGossip => Reach::MissingSince(Instant::now()),
                Reach::MissingSince(since) if since.elapsed() > patience => {
                    unreachable.push((name.clone(), peer.address.clone()));
                    Reach::Unreachable
                }
                unchanged => unchanged,
            };
        }

        unreachable
    }

    /// Returns whether this node may be a stranger, such as a laptop with a tunnel to the store.
    /// The health checks cover a node that loses the others later.
    pub(super) fn contact(&self) -> Contact {
        let mut peers = self.by_name.values();
        match self.history {
            History::Acquainted => Contact::Made,
            _ if peers.any(|peer| peer.reach == Reach::Unreachable) => Contact::Failed,
            History::Founder => Contact::Made,
            History::Newcomer => Contact::Pending,
        }
    }

    /// Returns the address of the peer `name`, if it runs but cannot be reached.
    pub(super) fn unreachable_address(&self, name: &str) -> Option<&str> {
        let peer = self.by_name.get(name)?;
        (peer.reach == Reach::Unreachable).then_some(&peer.address)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(6);

    fn observe(peers: &mut Peers, registered: &[&str], in_gossip: &[&str]) -> Contact {
        let addresses = registered
            .iter()
            .map(|name| ((*name).to_owned(), String::new()));
        peers.update(addresses.collect());
        peers.check_reach(|name| in_gossip.contains(&name), PATIENCE);
        peers.contact()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_node_that_has_never_reached_another_is_a_stranger() {
        let [mut stranger, mut founder, mut member] = Default::default();
        assert_eq!(observe(&mut stranger, &["a"], &[]), Contact::Pending);
        assert_eq!(observe(&mut founder, &[], &[]), Contact::Made);
        assert_eq!(observe(&mut founder, &["a"], &[]), Contact::Made);
        assert_eq!(observe(&mut member, &["a", "b"], &["b"]), Contact::Made);

        advance(PATIENCE * 2).await;
        assert_eq!(observe(&mut stranger, &["a"], &[]), Contact::Failed);
        assert_eq!(observe(&mut founder, &["a"], &[]), Contact::Failed);
        assert_eq!(observe(&mut founder, &["a", "b"], &["b"]), Contact::Made);
        assert_eq!(observe(&mut member, &["a"], &[]), Contact::Made);
    }
}
