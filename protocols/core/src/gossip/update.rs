//! What becomes of what is told of others.

use std::cmp::Ordering;
use std::sync::Arc;
use std::time::Duration;

use super::config::GossipConfig;
use super::machine::{Event, Gossip, Timer};
use super::member::{Member, MemberState};
use super::message::Update;
use super::suspicion::Suspicion;

impl<A: Clone + Eq> Gossip<A> {
    pub(super) fn apply_update(&mut self, now: Duration, update: Update<A>) {
        let Some(id) = update.subject().cloned() else {
            return self.handle_broadcast(now, &update);
        };
        if id.name == self.local_member().id.name {
            return self.apply_local_update(now, &id, &update);
        }
        let Some(index) = self.table.find(&id.name) else {
            // Of one who is not known nothing matters but who it is.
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
            // It had its time to contradict there, and may here too: somebody who was cut off may
            // have said so. Then it has the least time, which has passed where all have heard the
            // same.
            Update::Down(incarnation, _) if incarnation >= current => {
                self.mark_suspect(now, index, incarnation, |suspicion, _| {
                    suspicion.mark_declared_down()
                });
            }
            Update::Left(_) => {
                let member = Arc::clone(&existing.member);
                self.make_tombstone(now, index, MemberState::Left);
                self.emit(Event::Left(member));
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
        self.emit(Event::Joined(member));
    }

    /// Makes room: whoever has been gone for the longest time is forgotten early.
    fn evict_oldest_tombstone(&mut self) {
        let indexes = 0..self.table.slot_count();
        let tombstones =
            indexes.filter_map(|index| Some((self.timers.get(&Timer::Tombstone(index))?, index)));
        if let Some((_, index)) = tombstones.min() {
            self.remove_tombstone(index);
        }
    }

    pub(super) fn remove_tombstone(&mut self, index: u32) {
        self.timers.cancel(&Timer::Tombstone(index));
        self.broadcast_queue.remove_member(index);
        self.table.remove(index);
    }

    /// A node has come back in a later life.
    fn replace_generation(
        &mut self,
        now: Duration,
        index: u32,
        member: Arc<Member<A>>,
        incarnation: u32,
    ) {
        if self.table.get(index).state().is_active() {
            self.pending_down
                .push(Arc::clone(&self.table.get(index).member));
        }
        self.flush_down_events(now, true);
        self.timers.cancel(&Timer::Suspicion(index));
        self.timers.cancel(&Timer::Tombstone(index));
        let phi_accrual = self.new_phi_accrual(now);
        self.table
            .replace(index, Arc::clone(&member), incarnation, phi_accrual);
        self.match_seed(index);
        self.disseminate(now, index);
        self.emit(Event::Joined(member));
    }

    fn handle_alive(
        &mut self,
        now: Duration,
        index: u32,
        incarnation: u32,
        member: Arc<Member<A>>,
    ) {
        self.timers.cancel(&Timer::Suspicion(index));
        let was_suspect = self.table.get(index).state() == MemberState::Suspect;
        let previous = self.table.modify(index, |entry| {
            entry.incarnation = incarnation;
            std::mem::replace(&mut entry.member, Arc::clone(&member))
        });
        self.table.set_state(index, MemberState::Alive);
        self.disseminate(now, index);
        if was_suspect {
            self.emit(Event::Refuted(Arc::clone(&member)));
        }
        if previous != member {
            self.emit(Event::Updated(member));
        }
    }

    /// A member did not answer somebody, who adds this to what is held against it.
    pub(super) fn mark_suspect(
        &mut self,
        now: Duration,
        index: u32,
        incarnation: u32,
        modify: impl FnOnce(&mut Suspicion, &GossipConfig) -> bool,
    ) {
        let (config, member_count) = (&self.config, self.table.active_count());
        let existing = self.table.get(index);
        let was_suspect = existing.state() == MemberState::Suspect;
        // What it had contradicted meanwhile counts no more.
        let is_new = !was_suspect || incarnation > existing.incarnation;
        self.table.set_state(index, MemberState::Suspect);
        let (has_changed, deadline) = self.table.modify(index, |entry| {
            if is_new {
                (entry.incarnation, entry.suspicion) = (incarnation, None);
            }
            let suspicion = entry
                .suspicion
                .get_or_insert_with(|| Box::new(Suspicion::new(now)));
            let has_changed = modify(suspicion, config);
            (has_changed, suspicion.deadline(member_count, config))
        });
        if is_new || has_changed {
            self.timers.set(Timer::Suspicion(index), deadline);
            self.disseminate(now, index);
        }
        if !was_suspect {
            let member = Arc::clone(&self.table.get(index).member);
            self.emit(Event::Suspect(member));
        }
    }

    /// A member did not contradict in time.
    pub(super) fn mark_down(&mut self, now: Duration, index: u32) {
        self.pending_down
            .push(Arc::clone(&self.table.get(index).member));
        self.make_tombstone(now, index, MemberState::Down);
    }

    fn make_tombstone(&mut self, now: Duration, index: u32, state: MemberState) {
        self.table.set_state(index, state);
        self.timers.cancel(&Timer::Suspicion(index));
        let deadline = now.saturating_add(self.config.tombstone_timeout);
        self.timers.set(Timer::Tombstone(index), deadline);
        self.disseminate(now, index);
    }
}
