//! What a node does about what is said of itself.

use std::cmp::Ordering;
use std::sync::Arc;
use std::time::Duration;

use greenroom_machine::{NodeGeneration, Timers};

use super::broadcast::BroadcastQueue;
use super::machine::{Event, Gossip, Phase, Timer};
use super::member::{MemberId, MemberState};
use super::message::{Body, Update};
use super::metadata::Metadata;
use super::probe::Prober;
use super::table::{LOCAL_INDEX, MemberTable};

impl<A: Clone + Eq> Gossip<A> {
    pub(super) fn apply_local_update(&mut self, now: Duration, id: &MemberId, update: &Update<A>) {
        let (local_incarnation, local) = (self.table.local().incarnation, self.local_member());
        match (id.cmp_generation(&local.id), update) {
            _ if self.phase != Phase::Active => {}
            (Ordering::Less, _) => {}
            (Ordering::Greater, Update::Alive(_, rival)) if rival.address != local.address => {
                self.stop(Event::NameConflict(Arc::clone(rival)));
            }
            // Whose life it is will be heard when it is described, or over.
            (Ordering::Greater, Update::Suspect(..)) => {}
            // That was this node, before it was started with a clock that had been set back.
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
            // Nobody believes otherwise any more.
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

    /// What was said of this node does not hold any more.
    fn refute(&mut self, now: Duration, incarnation: u32) {
        match incarnation.checked_add(1) {
            Some(next) => {
                self.table
                    .modify(LOCAL_INDEX, |local| local.incarnation = next);
                self.disseminate(now, LOCAL_INDEX);
            }
            // No node says that much: somebody else did.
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

    /// Says that it goes, and is a member until that is told.
    pub(super) fn leave(&mut self, now: Duration) {
        self.phase = Phase::Leaving;
        for timer in [Timer::ProbeInterval, Timer::ProbeTimeout, Timer::Reconnect] {
            self.timers.cancel(&timer);
        }
        self.table.set_state(LOCAL_INDEX, MemberState::Left);
        self.broadcast_queue.push_member(LOCAL_INDEX);
        self.timers.set(Timer::Gossip, now);
    }

    /// How many others are there.
    pub(super) fn peer_count(&self) -> u32 {
        let peer_count = self.table.active_count() - usize::from(self.phase == Phase::Active);
        peer_count as u32
    }

    /// Somebody speaks who is down to this node. It is told so, and begins another life. But if
    /// this node is down to it too, the cluster was parted: then those of the smaller part do.
    pub(super) fn handle_down_sender(
        &mut self,
        now: Duration,
        from: A,
        sender: &MemberId,
        body: &Body<A>,
    ) {
        let local_partition = (self.peer_count() + 1, self.table.digest());
        match body {
            Body::DeclaredDown {
                generation: epoch, ..
            } if *epoch != self.local_member().id.generation => {}
            Body::DeclaredDown {
                member_count: members,
                digest: sum,
                ..
            } if (*members, *sum) > local_partition => {
                self.rejoin_via(now, from);
            }
            _ => self.send_declared_down(from, sender),
        }
    }

    /// This node is down to somebody who is there. If it is so to all, the next one that it speaks
    /// to says it too, and it begins another life. If the others go on to answer, the one who says
    /// so has missed something, and is to begin another life itself.
    pub(super) fn handle_declared_down(&mut self, now: Duration, from: A, sender: &MemberId) {
        /// Probes that are answered, before it is known that the others don't say so.
        const MIN_ACKED_PROBES: u32 = 3;
        match &self.declared_down_by {
            _ if self.peer_count() < 2 => self.rejoin_via(now, from),
            Some((declarer, acked_probes)) if *declarer == sender.name => {
                if *acked_probes >= MIN_ACKED_PROBES {
                    self.send_declared_down(from, sender);
                }
            }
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

    /// Begins another life, as one who is down to this one and to those with it.
    pub(super) fn rejoin_via(&mut self, now: Duration, to: A) {
        if self.phase == Phase::Active {
            self.rejoin(now, self.local_member().id.generation);
            self.rejoin_addresses.insert(0, to.clone());
            self.start_sync(to);
        }
    }

    /// Begins another life, later than this one, which knows nothing of what the one before thought
    /// of others.
    fn rejoin(&mut self, now: Duration, previous: NodeGeneration) {
        // Who is down may be there again by now, and know of nobody else.
        let fanout = self.config.fanout;
        let (active, down) = (
            self.random_members(fanout, MemberState::is_active),
            self.random_members(fanout, |state| state == MemberState::Down),
        );
        let indexes = active.into_iter().chain(down);
        let addresses = indexes.map(|index| self.table.get(index).member.address.clone());
        self.rejoin_addresses.splice(..0, addresses);
        self.rejoin_addresses.truncate(fanout * 2);
        let members: Vec<_> = self.members().cloned().collect();
        let mut local = self.local_member().clone();
        let highest = previous.number().max(local.id.generation.number());
        local.id.generation = NodeGeneration::new(0, highest, self.rng.next_u64());
        let peers = members
            .into_iter()
            .filter(|member| member.id.name != local.id.name);
        peers.for_each(|peer| self.pending_down.push(peer));
        self.flush_down_events(now, true);
        self.emit(Event::Rejoining(local.id.clone()));
        self.table = MemberTable::new(local);
        self.seeds
            .iter_mut()
            .for_each(|(_, index)| *index = LOCAL_INDEX);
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
        self.disseminate(now, LOCAL_INDEX);
    }
}
