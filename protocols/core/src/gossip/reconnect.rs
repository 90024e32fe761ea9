//! Attempts to reach nodes that are not members, so that separate clusters merge.

use std::time::Duration;

use super::machine::{Gossip, Timer};
use super::member::{MemberId, MemberState};

/// The time after its loss for which a member is contacted once per probe interval. Most that stay
/// away for longer are gone for good.
const QUICK_RECONNECT_DURATION: Duration = Duration::from_mins(10);

impl<A: Clone + Eq> Gossip<A> {
    pub(super) fn start_quick_reconnects(&mut self, now: Duration, lost: MemberId) {
        self.recently_down.push((now, lost));
        if self.timers.get(&Timer::QuickReconnect).is_none() {
            self.timers
                .set(Timer::QuickReconnect, now + self.config.probe_interval);
        }
    }

    /// Contacts a member that was lost recently, with such a probability that each is contacted by
    /// one node per probe interval. A node whose side is the smaller one therefore always does.
    pub(super) fn reconnect_quickly(&mut self, now: Duration) {
        let table = &self.table;
        let find_down = |id: &MemberId| {
            let entry = table.get(table.find(&id.name)?);
            (entry.state() == MemberState::Down && entry.member.id == *id).then_some(entry)
        };

        let mut addresses = Vec::new();
        self.recently_down.retain(|(since, id)| {
            let entry = find_down(id).filter(|_| now < *since + QUICK_RECONNECT_DURATION);
            addresses.extend(entry.map(|entry| entry.member.address.clone()));
            entry.is_some()
        });

        if addresses.is_empty() {
            return;
        }

        let position = self.random_below(addresses.len().max(self.table.active_count()));
        if position < addresses.len() {
            // Without updates, which would use up their transmissions on a silent node.
            let sync = self.first_sync();
            self.send_with_updates(addresses.swap_remove(position), sync, Vec::new());
        }

        self.timers
            .set(Timer::QuickReconnect, now + self.config.probe_interval);
    }

    /// Starts a sync with down members, former members and unreached seeds, so that the sides of a
    /// network partition, or two clusters that started separately, merge.
    pub(super) fn reconnect(&mut self, now: Duration) {
        self.timers.set(
            Timer::Reconnect,
            now.saturating_add(self.config.reconnect_interval),
        );

        let mut addresses = self.reconnect_candidates();
        addresses.extend(self.missing_former_members());
        for address in addresses {
            self.start_sync(address);
        }
    }

    /// Returns the addresses that this node knew before it rejoined, and has not found since. If
    /// all other members have rejoined too, none has a tombstone for them.
    fn missing_former_members(&self) -> Vec<A> {
        if self.timers.get(&Timer::FormerMembers).is_none() {
            return Vec::new();
        }

        let mut addresses = self.rejoin_addresses.clone();
        addresses.retain(|address| {
            !self.table.has_address(address) && self.seeds.iter().all(|(seed, _)| seed != address)
        });

        addresses
    }

    /// Returns up to `fanout` addresses of down members and unreached seeds. If there are no more
    /// than that, returns all of them, so that random sampling cannot skip one for long.
    pub(super) fn reconnect_candidates(&mut self) -> Vec<A> {
        let fanout = self.config.fanout;
        let down = self
            .random_members(fanout, |state| state == MemberState::Down)
            .into_iter()
            .map(|index| self.table.get(index))
            .map(|entry| entry.member.address.clone());
        let addresses = self.unreached_seeds().cloned().chain(down).collect();
        self.sample_fanout(addresses)
    }

    /// Replaces the seeds, and starts a sync with some of those that are new and unreached.
    pub(super) fn update_seeds(&mut self, seeds: Vec<A>) {
        let previous = self.replace_seeds(seeds);
        let is_new = |seed: &&A| previous.iter().all(|(known, _)| known != *seed);
        let addresses = self.unreached_seeds().filter(is_new).cloned().collect();
        for address in self.sample_fanout(addresses) {
            self.start_sync(address);
        }
    }

    /// Returns the seeds that are not the address of an active member.
    fn unreached_seeds(&self) -> impl Iterator<Item = &A> {
        let is_unreached = |(seed, index): &&(A, u32)| {
            let entry = self.table.get(*index);
            !entry.state().is_active() || entry.member.address != *seed
        };
        self.seeds.iter().filter(is_unreached).map(|(seed, _)| seed)
    }

    fn sample_fanout(&mut self, mut addresses: Vec<A>) -> Vec<A> {
        while addresses.len() > self.config.fanout {
            let position = self.random_below(addresses.len());
            addresses.swap_remove(position);
        }

        addresses
    }
}
