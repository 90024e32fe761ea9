//! Dissemination of membership updates and user broadcasts.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use super::machine::{Gossip, MembershipEvent, Phase, Timer};
use super::member::MemberState;
use super::member_table::LOCAL_INDEX;
use super::message::{Body, Broadcast, BroadcastPayload, Update};

/// The maximum number of queued user broadcasts. On overflow, the most transmitted one is dropped.
const MAX_QUEUED_BROADCASTS: usize = 256;

/// The queue of updates to piggyback on outgoing messages: least transmitted first, then newest
/// first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct BroadcastQueue {
    queue: BTreeMap<Priority, QueuedUpdate>,
    members: BTreeMap<u32, Priority>,
    broadcast_count: usize,
    /// The sequence number of the most recently queued update.
    last_seq: u64,
}

/// The transmit count and the sequence number of a queued update.
type Priority = (u32, Reverse<u64>);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum QueuedUpdate {
    /// An update about the member at this index of the member table. The member's state is read
    /// when the update is sent.
    Member(u32),
    Broadcast(Broadcast),
}

impl BroadcastQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(super) fn has_member_updates(&self) -> bool {
        !self.members.is_empty()
    }

    pub(super) fn contains_member(&self, member: u32) -> bool {
        self.members.contains_key(&member)
    }

    /// Queues an update for `member`, replacing any that is already queued.
    pub(super) fn push_member(&mut self, member: u32) {
        self.remove_member(member);
        let priority = self.next_priority();
        self.members.insert(member, priority);
        self.queue.insert(priority, QueuedUpdate::Member(member));
    }

    pub(super) fn remove_member(&mut self, member: u32) {
        if let Some(priority) = self.members.remove(&member) {
            self.queue.remove(&priority);
        }
    }

    /// Queues `broadcast`. Returns `false` if another broadcast was dropped to make room.
    pub(super) fn push_broadcast(&mut self, broadcast: Broadcast) -> bool {
        let priority = self.next_priority();
        self.queue
            .insert(priority, QueuedUpdate::Broadcast(broadcast));
        self.broadcast_count += 1;

        if self.broadcast_count <= MAX_QUEUED_BROADCASTS {
            return true;
        }

        let is_broadcast =
            |(_, queued): &(_, &QueuedUpdate)| matches!(queued, QueuedUpdate::Broadcast(_));
        let last = self.queue.iter().rev().find(is_broadcast);
        if let Some(priority) = last.map(|(priority, _)| *priority) {
            self.queue.remove(&priority);
            self.broadcast_count -= 1;
        }

        false
    }

    fn next_priority(&mut self) -> Priority {
        self.last_seq += 1;
        (0, Reverse(self.last_seq))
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
            && let Some((priority, queued)) = self.queue.pop_first()
        {
            let next = match &queued {
                QueuedUpdate::Member(member) => member_update(*member),
                QueuedUpdate::Broadcast(broadcast) => Update::Broadcast(broadcast.clone()),
            };
            size += next.size();
            updates.push(next);
            taken.push((priority, queued));
        }

        for ((transmits, seq), queued) in taken {
            let transmits = transmits + 1;
            if transmits >= retransmit_limit {
                match &queued {
                    QueuedUpdate::Member(member) => {
                        self.members.remove(member);
                    }
                    QueuedUpdate::Broadcast(_) => self.broadcast_count -= 1,
                }
                continue;
            }

            let priority = (transmits, seq);
            if let QueuedUpdate::Member(member) = &queued {
                self.members.insert(*member, priority);
            }
            self.queue.insert(priority, queued);
        }

        updates
    }
}

impl<A: Clone + Eq> Gossip<A> {
    /// Runs a gossip round with `fanout` random members, and schedules the next one until the queue
    /// is drained.
    pub(super) fn gossip(&mut self, now: Duration) {
        let is_drained = match self.phase {
            Phase::Leaving => !self.broadcast_queue.contains_member(LOCAL_INDEX),
            Phase::Active | Phase::Stopped => self.broadcast_queue.is_empty(),
        };

        if is_drained || self.peer_count() == 0 {
            if self.phase == Phase::Leaving {
                self.stop(MembershipEvent::LeaveCompleted);
            }
            return;
        }

        for index in self.random_members(self.config.fanout, MemberState::is_active) {
            if !self.broadcast_queue.is_empty() {
                let to = self.table.get(index).member.address.clone();
                self.send(to, Body::Gossip);
            }
        }

        self.timers
            .set(Timer::Gossip, now + self.config.gossip_interval);
    }

    pub(super) fn broadcast(&mut self, now: Duration, payload: BroadcastPayload) {
        self.broadcast_seq += 1;
        let broadcast = Broadcast {
            from: self.local_member().id.clone(),
            seq: self.broadcast_seq,
            payload,
        };
        self.queue_broadcast(now, broadcast);
    }

    fn queue_broadcast(&mut self, now: Duration, broadcast: Broadcast) {
        let had_room = self.broadcast_queue.push_broadcast(broadcast);
        if !had_room {
            self.stats.broadcast_overflows += 1;
        }

        self.schedule_gossip(now);
    }

    pub(super) fn handle_broadcast(&mut self, now: Duration, update: &Update<A>) {
        let Update::Broadcast(broadcast) = update else {
            return;
        };
        let Some(index) = self.table.find(&broadcast.from.name) else {
            return;
        };

        let entry = self.table.get_mut(index);
        if entry.member.id != broadcast.from {
            return;
        }

        let is_new = entry.dedup.get_or_insert_default().insert(broadcast.seq);
        if is_new && index != LOCAL_INDEX {
            self.emit(MembershipEvent::BroadcastReceived(
                broadcast.from.clone(),
                broadcast.payload.clone(),
            ));
            self.queue_broadcast(now, broadcast.clone());
        }
    }
}

#[cfg(test)]
impl BroadcastQueue {
    /// Checks the cached count and the member index against the queue.
    pub(super) fn check_invariants(&self) {
        let is_broadcast = |queued: &&QueuedUpdate| matches!(queued, QueuedUpdate::Broadcast(_));
        let broadcasts = self.queue.values().filter(is_broadcast).count();
        assert_eq!(self.broadcast_count, broadcasts);
        assert_eq!(self.queue.len(), self.members.len() + broadcasts);
        assert!(broadcasts <= MAX_QUEUED_BROADCASTS);

        for (member, priority) in &self.members {
            assert_eq!(
                self.queue.get(priority),
                Some(&QueuedUpdate::Member(*member))
            );
        }
    }
}
