//! Handling of updates about the local node: refutation, rejoining and leaving.
//!
//! # Design
//!
//! Being declared down is final for a generation, and after a partition each side considers the
//! other down. If both sides rejoined, one briefly isolated node would invalidate every reference
//! in the cluster. Only the smaller side therefore rejoins. Its nodes forget whom they have
//! declared down, and keep the members of their own side.
//!
//! A node does not rejoin on the word of a single member, but waits for a second one to agree.
//! Otherwise a few unhealthy nodes could force healthy ones to rejoin.

use std::cmp::Ordering;
use std::sync::Arc;
use std::time::Duration;

use greenroom_machine::NodeGeneration;

use super::local_health::LocalHealth;
use super::machine::{Gossip, MembershipEvent, Phase, Timer};
use super::member::{MemberId, MemberState};
use super::member_table::LOCAL_INDEX;
use super::message::{Body, Side, Update};
use super::metadata::Metadata;
use super::suspicion::Suspicion;

/// How long a leave waits for the next acknowledgment of this node's broadcasts.
pub(super) const BROADCAST_DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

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

    pub(super) fn leave_after_broadcasts(&mut self, now: Duration) {
        if self.phase == Phase::Active && self.timers.get(&Timer::Leave).is_none() {
            self.timers.set(Timer::Leave, now + BROADCAST_DRAIN_TIMEOUT);
        }
    }

    /// Starts a graceful leave. The node keeps running until the update has been disseminated.
    pub(super) fn leave(&mut self, now: Duration) {
        self.phase = Phase::Leaving;
        self.stats.abandoned_broadcasts = self.pending_broadcasts() as u64;

        self.cancel_probes();
        for timer in [
            Timer::Leave,
            Timer::ProbeInterval,
            Timer::Reconnect,
            Timer::QuickReconnect,
        ] {
            self.timers.cancel(&timer);
        }

        self.table.set_state(LOCAL_INDEX, MemberState::Left);
        self.updates.push(LOCAL_INDEX);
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

    fn local_side(&self) -> Side {
        let mut entries = self.table.iter();
        let first = entries.find(|entry| entry.state() == MemberState::Alive);
        Side {
            member_count: self
                .table
                .iter()
                .filter(|entry| entry.is_unaccused())
                .count() as u32,
            first_member: first
                .unwrap_or_else(|| self.table.local())
                .member
                .id
                .name
                .clone(),
        }
    }

    /// Returns whether this node keeps its generation when it meets `sender` of another `side`.
    fn outranks(&self, sender: &MemberId, side: &Side) -> bool {
        self.local_side().rank(&self.local_member().id.name) > side.rank(&sender.name)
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
        match body {
            Body::DeclaredDown { generation, .. }
                if *generation != self.local_member().id.generation => {}
            Body::DeclaredDown { side, .. } if !self.outranks(sender, side) => {
                self.rejoin_via(now, from);
            }
            _ => self.send_declared_down(from, sender),
        }
    }

    /// Handles an active member declaring this node down. If the whole cluster agrees, the next
    /// member contacted declares the same, and this node rejoins. If other members keep acking
    /// probes, the sender has missed an update and is told to rejoin instead.
    pub(super) fn handle_declared_down(
        &mut self,
        now: Duration,
        from: A,
        sender: &MemberId,
        side: &Side,
    ) {
        /// The number of acked probes after which this node concludes that the rest of the cluster
        /// disagrees with the peer that declared it down.
        const MIN_ACKED_PROBES: u32 = 3;

        if self.peer_count() < 2 {
            self.rejoin_via(now, from);
            return;
        }

        // A minority has noticed a short partition first. Without a recent ack, however, this node
        // may have been away, and its idea of a majority outdated.
        let outranks = self.outranks(sender, side);
        let member_count = self.table.active_count();
        let patience = self.config.min_suspicion_timeout(member_count);
        let last_ack = self.prober.last_ack.as_ref();
        let is_accepted = last_ack.is_some_and(|(at, _)| now < at.saturating_add(patience));
        if outranks && is_accepted && (side.member_count as usize) < member_count.div_ceil(2) {
            self.send_declared_down(from, sender);
            return;
        }

        match &self.declared_down_by {
            Some((declarer, acked_probes)) if *declarer == sender.name => {
                if *acked_probes < MIN_ACKED_PROBES {
                    return;
                }

                if outranks {
                    self.send_declared_down(from, sender);
                } else {
                    self.rejoin_via(now, from);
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
            side: self.local_side(),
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

    /// Starts a generation later than both `previous` and the current one, which has declared no
    /// member down.
    fn rejoin(&mut self, now: Duration, previous: NodeGeneration) {
        // The down members may have recovered and know no other node. Keep room for those that are
        // still missing since an earlier rejoin.
        let fanout = self.config.fanout;
        let down = self.random_members(fanout, |state| state == MemberState::Down);
        self.rejoin_addresses
            .retain(|address| !self.table.has_address(address));
        let addresses = down
            .into_iter()
            .map(|index| self.table.get(index).member.address.clone());
        self.rejoin_addresses.splice(..0, addresses);
        self.rejoin_addresses.truncate(fanout.saturating_mul(3));

        // The nonce tells the members that have never lost this node that it has not restarted.
        let mut local = self.local_member().clone();
        let current = local.id.generation;
        let highest = previous.number().max(current.number());
        local.id.generation = NodeGeneration::new(0, highest, current.nonce());

        self.flush_down_events();
        self.emit(MembershipEvent::Rejoining(local.id.clone()));

        let phi_accrual = self.table.local().phi_accrual;
        self.table
            .replace(LOCAL_INDEX, Arc::new(local), 0, phi_accrual);
        self.withdraw_verdicts(now);
        self.cancel_probes();
        self.health = LocalHealth::default();
        self.declared_down_by = None;

        let config = &self.config;
        for (timer, delay) in [
            (Timer::ProbeInterval, config.probe_interval),
            (Timer::ResendBroadcasts, config.probe_timeout),
            (Timer::Reconnect, config.reconnect_interval),
            (Timer::FormerMembers, config.tombstone_timeout),
        ] {
            self.timers.set(timer, now.saturating_add(delay));
        }

        self.disseminate(now, LOCAL_INDEX);
    }

    /// Forgets the down members, and lets the suspicions start again: it was this node that was cut
    /// off.
    fn withdraw_verdicts(&mut self, now: Duration) {
        for index in LOCAL_INDEX + 1..self.table.slot_count() {
            let entry = self.table.get(index);
            match entry.state() {
                MemberState::Alive => {}
                MemberState::Suspect => {
                    self.table.get_mut(index).suspicion = Some(Box::new(Suspicion::new(now)));
                    self.schedule_suspicion(index);
                }
                MemberState::Down => self.remove_tombstone(index),
                // A name conflict has cancelled all timers. A vacant slot has this state, too.
                MemberState::Left => {
                    if self.table.find(&entry.member.id.name) == Some(index) {
                        let deadline = now.saturating_add(self.config.tombstone_timeout);
                        self.timers.set(Timer::Tombstone(index), deadline);
                    }
                }
            }
        }
    }
}
