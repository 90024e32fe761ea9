//! Handling of incoming messages and of updates about other members.

use std::cmp::Ordering;
use std::sync::Arc;
use std::time::Duration;

use super::config::GossipConfig;
use super::machine::{Gossip, MembershipEvent, Timer};
use super::member::{Member, MemberId, MemberState};
use super::message::{Body, Message, PROTOCOL_VERSION, RejectReason, Update};
use super::probe::Relay;
use super::suspicion::Suspicion;

impl<A: Clone + Eq> Gossip<A> {
    pub(super) fn handle_message(&mut self, now: Duration, from: A, message: Message<A>) {
        if let Body::Refused(reason) = message.body {
            self.emit(MembershipEvent::Refused(from, reason.to_string()));
            return;
        }

        if let Some(reason) = self.reject_reason(&message) {
            self.stats.refused_messages += 1;
            self.emit(MembershipEvent::Refused(from.clone(), reason.to_string()));
            self.send_with_updates(from, Body::Refused(reason), Vec::new());
            return;
        }

        let sender = message.from;
        if sender == self.local_member().id {
            // The seed list includes this node's own address.
            return;
        }

        // Only requests get a corrective reply. Otherwise two nodes with conflicting views would
        // reply to each other forever.
        let is_request = matches!(
            message.body,
            Body::Ping { .. } | Body::PingReq { .. } | Body::Sync(_)
        );

        if let Some(index) = self.table.find(&sender.name) {
            let entry = self.table.get(index);
            match (sender.cmp_generation(&entry.member.id), entry.state()) {
                (Ordering::Less, _) if !is_request => return,
                (Ordering::Less, _) => {
                    let newer_generation = vec![entry.identity_update()];
                    self.send_with_updates(from, Body::Gossip, newer_generation);
                    return;
                }
                (Ordering::Equal, MemberState::Left) if !is_request => return,
                // The sender is back after leaving, and must rejoin with a new generation.
                (Ordering::Equal, MemberState::Left) => {
                    let left = vec![entry.to_update()];
                    self.send_with_updates(from, Body::Gossip, left);
                    return;
                }
                (Ordering::Equal, MemberState::Down) => {
                    self.handle_down_sender(now, from, &sender, &message.body);
                    return;
                }
                (Ordering::Equal, _) => self.table.get_mut(index).phi_accrual.record_heartbeat(now),
                (Ordering::Greater, _) => {}
            }
        }

        self.last_heard_at = now;

        // A message with nothing else is addressed to the suspect, and not just passing through.
        if let [Update::Suspect(incarnation, id, _)] = &message.updates[..]
            && *id == self.local_member().id
            && *incarnation < self.table.local().incarnation
        {
            let refutation = vec![self.table.local().to_update()];
            self.send_with_updates(from.clone(), Body::Gossip, refutation);
        }

        // Updates arrive newest first, and are reported in the order in which they happened.
        for update in message.updates.into_iter().rev() {
            self.apply_update(now, update);
        }

        let index = self.table.find(&sender.name);
        let entry = index.map(|index| self.table.get(index));
        match entry.filter(|entry| entry.member.id == sender) {
            // The sender is unknown, and a sync fetches its member entry.
            None if !matches!(message.body, Body::Sync(_)) => self.start_sync(from.clone()),
            // Give the sender a chance to refute the suspicion.
            Some(entry) if entry.state() == MemberState::Suspect && is_request => {
                let suspicion = vec![entry.to_update()];
                self.send_with_updates(from.clone(), Body::Gossip, suspicion);
            }
            _ => {}
        }

        self.handle_body(now, from, &sender, message.body);
    }

    fn reject_reason(&self, message: &Message<A>) -> Option<RejectReason> {
        if message.version != PROTOCOL_VERSION {
            return Some(RejectReason::VersionMismatch(PROTOCOL_VERSION));
        }

        if *message.cluster != *self.config.cluster_name {
            return Some(RejectReason::ClusterMismatch(
                self.config.cluster_name.clone(),
            ));
        }

        let is_full = self.is_full() && self.table.find(&message.from.name).is_none();
        is_full.then_some(RejectReason::ClusterFull(self.config.max_members as u32))
    }

    fn is_local(&self, id: &MemberId) -> bool {
        id.name == self.local_member().id.name
    }

    fn is_full(&self) -> bool {
        self.table.active_count() >= self.config.max_members
    }

    fn handle_body(&mut self, now: Duration, from: A, sender: &MemberId, body: Body<A>) {
        match body {
            Body::Gossip | Body::Refused(_) => {}
            Body::Ping { seq, generation } if generation == self.local_member().id.generation => {
                self.send_ack(from, seq);
            }
            Body::Ping { .. } => {
                let local_update = vec![self.table.local().to_update()];
                self.send_with_updates(from, Body::Gossip, local_update);
            }
            Body::Ack { seq, digest } => {
                let is_first_ack = self.handle_ack(now, seq);
                if is_first_ack && self.updates.is_empty() && digest != self.table.digest() {
                    // One of the two nodes has missed an update.
                    self.start_sync(from);
                }
            }
            Body::PingReq {
                seq,
                address,
                generation,
            } => {
                let requester = from;
                self.handle_ping_req(now, Relay { requester, seq }, address, generation);
            }
            Body::Nack(seq) => self.prober.handle_nack(seq),
            Body::Sync(ranges) => self.handle_sync(now, from, ranges),
            Body::DeclaredDown { generation, side }
                if generation == self.local_member().id.generation =>
            {
                self.handle_declared_down(now, from, sender, &side);
            }
            Body::DeclaredDown { .. } => {}
            Body::Broadcasts {
                route,
                first_seq,
                payloads,
            } if self.is_local(&route.receiver) => {
                self.handle_broadcasts(from, route, first_seq, payloads);
            }
            Body::BroadcastAck { route, next_seq } if self.is_local(&route.origin) => {
                self.handle_broadcast_ack(now, &route, next_seq);
            }
            // Only one hop is relayed, so that no message can circle.
            Body::Broadcasts { ref route, .. } if route.origin.is_same_process(sender) => {
                self.relay(&route.receiver.clone(), body);
            }
            Body::BroadcastAck { ref route, .. } if route.receiver.is_same_process(sender) => {
                self.relay(&route.origin.clone(), body);
            }
            Body::Broadcasts { .. } | Body::BroadcastAck { .. } => {}
        }
    }

    pub(super) fn apply_update(&mut self, now: Duration, update: Update<A>) {
        let id = update.subject().clone();
        if self.is_local(&id) {
            self.apply_local_update(now, &id, &update);
            return;
        }

        let Some(index) = self.table.find(&id.name) else {
            // Only `Alive` can introduce an unknown member.
            if let Update::Alive(incarnation, member) = update {
                self.admit_member(now, member, incarnation);
            }
            return;
        };

        let existing = self.table.get(index);
        match id.cmp_generation(&existing.member.id) {
            Ordering::Greater => {
                if let Update::Alive(incarnation, member) = update {
                    self.replace_generation(now, index, member, incarnation);
                }
            }
            Ordering::Equal if existing.state().is_active() => {
                self.apply_member_update(now, index, update)
            }
            _ => {}
        }
    }

    fn apply_member_update(&mut self, now: Duration, index: u32, update: Update<A>) {
        let existing = self.table.get(index);
        let current = existing.incarnation;
        match update {
            Update::Alive(incarnation, member) if incarnation > current => {
                self.handle_alive(now, index, incarnation, member)
            }
            Update::Suspect(incarnation, _, accusers) if incarnation >= current => {
                self.mark_suspect(now, index, incarnation, |suspicion, config| {
                    suspicion.confirm(&accusers, config)
                });
            }
            // The node that declared the member down may itself have been partitioned, so the
            // member may still refute here. It gets the minimum suspicion timeout, which has
            // already elapsed if this node saw the same suspicion.
            Update::Down(incarnation, _) if incarnation >= current => {
                self.mark_suspect(now, index, incarnation, |suspicion, _| {
                    suspicion.mark_declared_down()
                });
            }
            Update::Left(_) => {
                let member = Arc::clone(&existing.member);
                self.make_tombstone(now, index, MemberState::Left);
                self.emit(MembershipEvent::Left(member));
            }
            _ => {}
        }
    }

    fn admit_member(&mut self, now: Duration, member: Arc<Member<A>>, incarnation: u32) {
        if self.is_full() {
            self.stats.refused_messages += 1;
            return;
        }

        if self.table.known_count() >= self.config.max_members {
            self.evict_oldest_tombstone();
        }

        let index = self.add_member(now, Arc::clone(&member), incarnation);
        self.disseminate(now, index);
        self.emit(MembershipEvent::Joined(member));
        self.send_early_broadcasts(now, index);
    }

    /// Removes the oldest tombstone early to make room for a new member.
    fn evict_oldest_tombstone(&mut self) {
        let tombstones = (0..self.table.slot_count()).filter_map(|index| {
            let deadline = self.timers.get(&Timer::Tombstone(index))?;
            Some((deadline, index))
        });
        if let Some((_, index)) = tombstones.min() {
            self.forget_member(index);
        }
    }

    /// Removes the tombstone at `index`, and all else that is known of that member.
    pub(super) fn forget_member(&mut self, index: u32) {
        self.inbox.forget(&self.table.get(index).member.id.name);
        self.remove_tombstone(index);
    }

    pub(super) fn remove_tombstone(&mut self, index: u32) {
        self.timers.cancel(&Timer::Tombstone(index));
        self.updates.remove(index);
        self.table.remove(index);
    }

    /// Replaces the member at `index` with `member`, the same node after a restart or rejoin.
    /// Reports the old member as down if it was still active, and its process has ended.
    fn replace_generation(
        &mut self,
        now: Duration,
        index: u32,
        member: Arc<Member<A>>,
        incarnation: u32,
    ) {
        let state = self.table.get(index).state();
        let has_stayed = self.table.find_process(&member.id).is_some();
        if !has_stayed {
            if state.is_active() {
                self.pending_down
                    .push(Arc::clone(&self.table.get(index).member));
            }
            self.cancel_broadcasts(now, index);

            // Do not wait, so that the old generation is reported down before the new one joins.
            self.flush_down_events();
        }

        self.cancel_suspicion_timers(index);
        self.timers.cancel(&Timer::Tombstone(index));

        let phi_accrual = self.new_phi_accrual(now);
        self.table
            .replace(index, Arc::clone(&member), incarnation, phi_accrual);
        self.match_seed(index);
        self.neighbors.mark_outdated();
        self.disseminate(now, index);

        if !has_stayed {
            self.emit(MembershipEvent::Joined(member));
            return;
        }

        self.emit(MembershipEvent::Updated(Arc::clone(&member)));
        if state == MemberState::Suspect {
            self.emit(MembershipEvent::Refuted(member));
        }
    }

    fn handle_alive(
        &mut self,
        now: Duration,
        index: u32,
        incarnation: u32,
        member: Arc<Member<A>>,
    ) {
        self.cancel_suspicion_timers(index);

        let was_suspect = self.table.get(index).state() == MemberState::Suspect;
        let previous = self.table.modify(index, |entry| {
            entry.incarnation = incarnation;
            std::mem::replace(&mut entry.member, Arc::clone(&member))
        });
        self.table.set_state(index, MemberState::Alive);
        self.disseminate(now, index);

        if was_suspect {
            self.emit(MembershipEvent::Refuted(Arc::clone(&member)));
        }

        if previous != member {
            self.emit(MembershipEvent::Updated(member));
        }
    }

    /// Marks the member at `index` as suspected at `incarnation`. `modify` adds evidence to the
    /// suspicion and returns whether it changed anything.
    pub(super) fn mark_suspect(
        &mut self,
        now: Duration,
        index: u32,
        incarnation: u32,
        modify: impl FnOnce(&mut Suspicion, &GossipConfig) -> bool,
    ) {
        let config = &self.config;
        let existing = self.table.get(index);
        let was_suspect = existing.state() == MemberState::Suspect;

        // A higher incarnation means that the earlier suspicion was refuted, so start over.
        let is_new = !was_suspect || incarnation > existing.incarnation;
        self.table.set_state(index, MemberState::Suspect);

        let has_changed = self.table.modify(index, |entry| {
            if is_new {
                entry.incarnation = incarnation;
                entry.suspicion = None;
            }

            let suspicion = entry
                .suspicion
                .get_or_insert_with(|| Box::new(Suspicion::new(now)));
            modify(suspicion, config)
        });

        if is_new || has_changed {
            self.schedule_suspicion(index);
            self.disseminate(now, index);
        }

        if !was_suspect {
            let member = Arc::clone(&self.table.get(index).member);
            self.emit(MembershipEvent::Suspect(member));
        }
    }

    /// Marks the member at `index` as down after its suspicion timeout expired.
    pub(super) fn mark_down(&mut self, now: Duration, index: u32) {
        let member = Arc::clone(&self.table.get(index).member);
        self.start_quick_reconnects(now, member.id.clone());
        self.pending_down.push(member);
        self.make_tombstone(now, index, MemberState::Down);
    }

    fn make_tombstone(&mut self, now: Duration, index: u32, state: MemberState) {
        self.table.set_state(index, state);
        self.neighbors.mark_outdated();
        self.cancel_broadcasts(now, index);
        self.cancel_suspicion_timers(index);
        let deadline = now.saturating_add(self.config.tombstone_timeout);
        self.timers.set(Timer::Tombstone(index), deadline);
        self.disseminate(now, index);
    }
}
