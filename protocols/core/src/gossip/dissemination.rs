//! Dissemination of membership updates.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use super::machine::{Gossip, MembershipEvent, Phase, Timer};
use super::member::MemberState;
use super::member_table::LOCAL_INDEX;
use super::message::{Body, Update};

/// The members whose state is piggybacked on outgoing messages, by their index in the member table:
/// least transmitted first, then newest first. The state is read when the update is sent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct UpdateQueue {
    queue: BTreeMap<Priority, u32>,
    members: BTreeMap<u32, Priority>,
    /// The sequence number of the most recently queued update.
    last_seq: u64,
}

/// The transmit count and the sequence number of a queued update.
type Priority = (u32, Reverse<u64>);

impl UpdateQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    fn contains(&self, member: u32) -> bool {
        self.members.contains_key(&member)
    }

    /// Queues an update for `member`, replacing any that is already queued.
    pub(super) fn push(&mut self, member: u32) {
        self.remove(member);
        self.last_seq += 1;
        self.insert(member, (0, Reverse(self.last_seq)));
    }

    fn insert(&mut self, member: u32, priority: Priority) {
        self.members.insert(member, priority);
        self.queue.insert(priority, member);
    }

    pub(super) fn remove(&mut self, member: u32) {
        if let Some(priority) = self.members.remove(&member) {
            self.queue.remove(&priority);
        }
    }

    /// Returns about `max_bytes` of updates to piggyback on a message, and at least one unless the
    /// queue is empty. An update is dequeued after `retransmit_limit` transmissions.
    /// `member_update` returns the current state of the member at a table index.
    pub(super) fn take<A>(
        &mut self,
        max_bytes: usize,
        retransmit_limit: u32,
        member_update: impl Fn(u32) -> Update<A>,
    ) -> Vec<Update<A>> {
        let mut updates = Vec::new();
        let mut size = 0;
        let mut taken = Vec::new();
        while size < max_bytes
            && let Some((priority, member)) = self.queue.pop_first()
        {
            let update = member_update(member);
            size += update.size();
            updates.push(update);
            taken.push((priority, member));
        }

        for ((transmits, seq), member) in taken {
            let transmits = transmits + 1;
            if transmits >= retransmit_limit {
                self.members.remove(&member);
            } else {
                self.insert(member, (transmits, seq));
            }
        }

        updates
    }
}

impl<A: Clone + Eq> Gossip<A> {
    /// Runs a gossip round with `fanout` random members, and schedules the next one until the queue
    /// is drained.
    pub(super) fn gossip(&mut self, now: Duration) {
        let is_drained = match self.phase {
            Phase::Leaving => !self.updates.contains(LOCAL_INDEX),
            Phase::Active | Phase::Stopped => self.updates.is_empty(),
        };

        if is_drained || self.peer_count() == 0 {
            if self.phase == Phase::Leaving {
                self.stop(MembershipEvent::LeaveCompleted);
            }
            return;
        }

        for index in self.gossip_targets() {
            if !self.updates.is_empty() {
                let to = self.table.get(index).member.address.clone();
                self.send(to, Body::Gossip);
            }
        }

        self.timers
            .set(Timer::Gossip, now + self.config.gossip_interval);
    }

    /// Draws the members for a round. Suspects would use up the transmissions of every update on
    /// the small side of a partition, so they only get their own suspicion, unless all are
    /// suspects.
    fn gossip_targets(&mut self) -> Vec<u32> {
        let fanout = self.config.fanout;
        let drawn = self.random_members(fanout, MemberState::is_active);
        let mut suspects = drawn.clone();
        suspects.retain(|index| self.table.get(*index).state() == MemberState::Suspect);
        if suspects.is_empty() {
            return drawn;
        }

        let alive = self.random_members(fanout, |state| state == MemberState::Alive);
        if alive.is_empty() {
            return drawn;
        }

        for index in suspects {
            let suspect = self.table.get(index);
            let (to, suspicion) = (suspect.member.address.clone(), suspect.to_update());
            self.send_with_updates(to, Body::Gossip, vec![suspicion]);
        }

        alive
    }
}

#[cfg(test)]
impl UpdateQueue {
    /// Checks the member index against the queue.
    pub(super) fn check_invariants(&self) {
        assert_eq!(self.queue.len(), self.members.len());
        for (member, priority) in &self.members {
            assert_eq!(self.queue.get(priority), Some(member));
        }
    }
}
