//! Handling of updates about the local node: refutation, rejoining and leaving.
//!
//! # Design
//!
//! Being declared down is final for a generation, and after a partition each side considers the
//! other down. If both sides rejoined, one briefly isolated node would invalidate every reference
//! in the cluster. Only the smaller side therefore rejoins, and it discards its view of the other
//! members. The digest of the members breaks a tie.
//!
//! A node does not rejoin on the word of a single member, but waits for a second one to agree.
//! Otherwise a few unhealthy nodes could force healthy ones to rejoin.

use std::cmp::Ordering;
use std::sync::Arc;
use std::time::Duration;

use greenroom_machine::{NodeGeneration, Timers};

use super::broadcast::BroadcastQueue;
use super::machine::{Gossip, MembershipEvent, Phase, Timer};
use super::member::{MemberId, MemberState};
use super::member_table::{LOCAL_INDEX, MemberTable};
use super::message::{Body, Update};
use super::metadata::Metadata;
use super::probe::Prober;

impl<A: Clone + Eq> Gossip<A> {
    pub(super) fn apply_local_update(&mut self, now: Duration, id: &MemberId, update: &Update<A>) {
        if self.phase != Phase::Active {
            return;
        }

        let local_incarnation = self.table.local().incarnation;
        let local = self.local_member();
        match (id.cmp_generation(&local.id), update) {
            (Ordering::Less, _) => {}
            (Ordering::Greater, Update::Alive(_, conflicting))
                if conflicting.address != local.address =>
            {
                self.stop(MembershipEvent::NameConflict(Arc::clone(conflicting)));
            }
            // A suspicion has no address. Wait for another update to tell which node it refers to.
            (Ordering::Greater, Update::Suspect(..)) => {}
            // The generation is this node's own, from before a restart with the clock set back.
            (Ordering::Greater, _) => self.rejoin(now, id.generation),
            (_, Update::Suspect(incarnation, ..) | Update::Down(incarnation, _))
                if *incarnation >= local_incarnation =>
            {
                self.health.degrade(1);
                self.stats.refutations += 1;
                self.refute(now, *incarnation);
            }
            (_, Update::Alive(incarnation, _)) if *incarnation > local_incarnation => {
                self.refute(now, *incarnation)
            }
            // Unlike a suspicion, `Left` cannot be refuted.
            (_, Update::Left(_)) => self.rejoin(now, id.generation),
            _ => {}
        }
    }

    pub(super) fn reclaim(&mut self, now: Duration, previous: NodeGeneration) {
        if self.phase == Phase::Stopped && self.table.local().state() != MemberState::Left {
            self.phase = Phase::Active;
            self.rejoin(now, previous);
        }
    }

    /// Supersedes all updates about this node up to `incarnation` by gossiping the next
    /// incarnation.
    fn refute(&mut self, now: Duration, incarnation: u32) {
        match incarnation.checked_add(1) {
            Some(next) => {
                self.table
                    .modify(LOCAL_INDEX, |local| local.incarnation = next);
                self.disseminate(now, LOCAL_INDEX);
            }
            // A node never reaches the maximum by itself, so the update came from a faulty peer.
            // Only a new generation supersedes it.
            None => self.rejoin(now, self.local_member().id.generation),
        }
    }

    pub(super) fn set_metadata(&mut self, now: Duration, metadata: Metadata) {
        let mut local = self.local_member().clone();
        local.metadata = metadata;
        self.table
            .modify(LOCAL_INDEX, |entry| entry.member = Arc::new(local));
        self.refute(now, self.table.local().incarnation);
    }

    /// Starts a graceful leave. The node keeps running until the update has been disseminated.
    pub(super) fn leave(&mut self, now: Duration) {
        self.phase = Phase::Leaving;
        for timer in [Timer::ProbeInterval, Timer::ProbeTimeout, Timer::Reconnect] {
            self.timers.cancel(&timer);
        }

        self.table.set_state(LOCAL_INDEX, MemberState::Left);
        self.broadcast_queue.push_member(LOCAL_INDEX);
        self.timers.set(Timer::Gossip, now);
    }

    /// Returns the number of active members other than this node.
    pub(super) fn peer_count(&self) -> u32 {
        let active_count = self.table.active_count() as u32;
        if self.phase == Phase::Active {
            active_count - 1
        } else {
            active_count
        }
    }

    /// Handles a message from a member that is down in the local view by telling it to rejoin. If
    /// each considers the other down, there was a network partition, and the smaller side rejoins.
    pub(super) fn handle_down_sender(
        &mut self,
        now: Duration,
        from: A,
        sender: &MemberId,
        body: &Body<A>,
    ) {
        let local_partition = (self.peer_count() + 1, self.table.digest());
        match body {
            Body::DeclaredDown { generation, .. }
                if *generation != self.local_member().id.generation => {}
            Body::DeclaredDown {
                member_count,
                digest,
                ..
            } if (*member_count, *digest) > local_partition => {
                self.rejoin_via(now, from);
            }
            _ => self.send_declared_down(from, sender),
        }
    }

    /// Handles an active member declaring this node down. If the whole cluster agrees, the next
    /// member contacted declares the same, and this node rejoins. If other members keep acking
    /// probes, the sender has missed an update and is told to rejoin instead.
    pub(super) fn handle_declared_down(&mut self, now: Duration, from: A, sender: &MemberId) {
        /// The number of acked probes after which this node concludes that the rest of the cluster
        /// disagrees with the peer that declared it down.
        const MIN_ACKED_PROBES: u32 = 3;

        if self.peer_count() < 2 {
            self.rejoin_via(now, from);
            return;
        }

        match &self.declared_down_by {
            Some((declarer, acked_probes)) if *declarer == sender.name => {
                if *acked_probes >= MIN_ACKED_PROBES {
                    self.send_declared_down(from, sender);
                }
            }
            // A second member agrees, and no probe was acked in between.
            Some((_, 0)) => self.rejoin_via(now, from),
            _ => self.declared_down_by = Some((sender.name.clone(), 0)),
        }
    }

    pub(super) fn send_declared_down(&mut self, to: A, target: &MemberId) {
        let body = Body::DeclaredDown {
            generation: target.generation,
            member_count: self.peer_count() + 1,
            digest: self.table.digest(),
        };
        self.send_with_updates(to, body, Vec::new());
    }

    /// Rejoins with a new generation through `to`, whose side of the cluster considers this node
    /// down.
    pub(super) fn rejoin_via(&mut self, now: Duration, to: A) {
        if self.phase == Phase::Active {
            self.rejoin(now, self.local_member().id.generation);
            self.rejoin_addresses.retain(|address| *address != to);
            self.rejoin_addresses.insert(0, to.clone());
            self.start_sync(to);
        }
    }

    /// Starts a generation later than both `previous` and the current one, and discards the
    /// membership view.
    fn rejoin(&mut self, now: Duration, previous: NodeGeneration) {
        // Include down members: they may have recovered and know no other node.
        let fanout = self.config.fanout;
        let active = self.random_members(fanout, MemberState::is_active);
        let down = self.random_members(fanout, |state| state == MemberState::Down);

        // Keep room for the members that are still missing since an earlier rejoin.
        self.rejoin_addresses
            .retain(|address| !self.table.has_address(address));
        let addresses = active
            .into_iter()
            .chain(down)
            .map(|index| self.table.get(index).member.address.clone());
        self.rejoin_addresses.splice(..0, addresses);
        self.rejoin_addresses.truncate(fanout * 3);

        let members: Vec<_> = self.members().cloned().collect();
        let mut local = self.local_member().clone();
        let highest = previous.number().max(local.id.generation.number());
        local.id.generation = NodeGeneration::new(0, highest, self.rng.next_u64());

        for member in members {
            if member.id.name != local.id.name {
                self.pending_down.push(member);
            }
        }
        self.flush_down_events();
        self.emit(MembershipEvent::Rejoining(local.id.clone()));

        self.table = MemberTable::new(local);
        for (_, index) in &mut self.seeds {
            *index = LOCAL_INDEX;
        }
        self.broadcast_queue = BroadcastQueue::default();
        self.prober = Prober::new(self.rng.next_u32());
        self.timers = Timers::new();
        self.broadcast_seq = 0;
        self.declared_down_by = None;

        self.timers
            .set(Timer::ProbeInterval, now + self.config.probe_interval);
        self.timers.set(
            Timer::Reconnect,
            now.saturating_add(self.config.reconnect_interval),
        );
        self.timers.set(
            Timer::FormerMembers,
            now.saturating_add(self.config.tombstone_timeout),
        );

        self.disseminate(now, LOCAL_INDEX);
    }
}
