//! The SWIM failure detector: direct and indirect probes.

use std::collections::BTreeMap;
use std::time::Duration;

use greenroom_machine::{NodeGeneration, SeededRng};

use super::machine::{Gossip, Timer};
use super::member::{MemberId, MemberState};
use super::member_table::{LOCAL_INDEX, MemberTable};
use super::message::Body;

/// The probes in flight and the order of upcoming targets.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Prober<A> {
    /// The sequence number of the latest ping, whether local or relayed.
    last_seq: u32,
    probe: Option<Probe>,
    /// Pings sent on behalf of other members, by local sequence number.
    relays: BTreeMap<u32, Relay<A>>,
    /// The table indexes still to be probed in this round. The next target is last.
    round: Vec<u32>,
}

/// The probe of the current probe interval.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Probe {
    seq: u32,
    target: MemberId,
    is_acked: bool,
    /// The number of members that were sent a ping-req and have not returned a nack.
    missing_nacks: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Relay<A> {
    pub(super) requester: A,
    /// The sequence number of the requester's probe.
    pub(super) seq: u32,
}

/// The maximum number of relayed pings in flight, far more than arrive in one probe interval.
const MAX_RELAYS: usize = 1_000;

impl<A> Prober<A> {
    /// Creates an idle prober whose ping sequence numbers start after `seq`.
    pub(super) const fn new(seq: u32) -> Self {
        Self {
            last_seq: seq,
            probe: None,
            relays: BTreeMap::new(),
            round: Vec::new(),
        }
    }

    /// Inserts a member at a random position in the current round.
    pub(super) fn add(&mut self, index: u32, rng: &mut SeededRng) {
        self.round.push(index);
        let last = self.round.len() - 1;
        let other = random_below(rng, self.round.len());
        self.round.swap(last, other);
    }

    const fn next_seq(&mut self) -> u32 {
        self.last_seq = self.last_seq.wrapping_add(1);
        self.last_seq
    }

    /// Records that an indirect prober is reachable but got no ack from the target.
    pub(super) fn handle_nack(&mut self, seq: u32) {
        if let Some(probe) = self.probe.as_mut().filter(|pending| pending.seq == seq) {
            probe.missing_nacks = probe.missing_nacks.saturating_sub(1);
        }
    }

    /// Returns the next target in round-robin order, reshuffled each round, so that two probes of a
    /// member are at most two rounds apart.
    fn next_target(&mut self, table: &MemberTable<impl Sized>, rng: &mut SeededRng) -> Option<u32> {
        let is_eligible =
            |index: &u32| *index != LOCAL_INDEX && table.get(*index).state().is_active();

        // If the current round has no eligible member left, try once more with a new round.
        for _ in 0..2 {
            while let Some(index) = self.round.pop() {
                if is_eligible(&index) {
                    return Some(index);
                }
            }

            for index in (0..table.slot_count()).filter(is_eligible) {
                self.add(index, rng);
            }
        }

        None
    }
}

fn random_below(rng: &mut SeededRng, limit: usize) -> usize {
    // The modulo bias is negligible at any realistic cluster size.
    (rng.next_u64() % limit.max(1) as u64) as usize
}

impl<A: Clone + Eq> Gossip<A> {
    pub(super) fn random_below(&mut self, limit: usize) -> usize {
        random_below(&mut self.rng, limit)
    }

    /// Returns the indexes of up to `count` random peers whose state matches `predicate`.
    pub(super) fn random_members(
        &mut self,
        count: usize,
        predicate: impl Fn(MemberState) -> bool,
    ) -> Vec<u32> {
        let slot_count = self.table.slot_count();
        let count = count.min(slot_count as usize);
        let is_eligible = |gossip: &Self, index| {
            index != LOCAL_INDEX && predicate(gossip.table.get(index).state())
        };

        let mut chosen = Vec::with_capacity(count);

        // Most members are active, so a few random draws usually suffice. A full scan is slow with
        // thousands of members.
        for _ in 0..count * 4 {
            let index = self.random_below(slot_count as usize) as u32;
            if chosen.len() < count && is_eligible(self, index) && !chosen.contains(&index) {
                chosen.push(index);
            }
        }

        if chosen.len() < count {
            chosen = (0..slot_count)
                .filter(|index| is_eligible(self, *index))
                .collect();

            for position in 0..count.min(chosen.len()) {
                let other = position + self.random_below(chosen.len() - position);
                chosen.swap(position, other);
            }

            chosen.truncate(count);
        }

        chosen
    }

    /// Finishes the previous probe and starts the next one.
    pub(super) fn start_probe(&mut self, now: Duration) {
        if let Some(probe) = self.prober.probe.take() {
            self.finish_probe(now, &probe);
        }

        let multiplier = self.health.multiplier();
        self.timers.set(
            Timer::ProbeInterval,
            now + self.config.probe_interval * multiplier,
        );

        let Some(index) = self.prober.next_target(&self.table, &mut self.rng) else {
            self.contact_seeds();
            return;
        };

        let seq = self.prober.next_seq();
        let target = self.table.get(index);
        let id = target.member.id.clone();
        let to = target.member.address.clone();
        let generation = id.generation;
        let ping = Body::Ping { seq, generation };
        match target.state() {
            // Send the suspicion with the ping, so that the target can refute it.
            MemberState::Suspect => {
                let updates = vec![target.to_update()];
                self.send_with_updates(to, ping, updates);
            }
            _ => self.send(to, ping),
        }

        self.stats.probes += 1;
        self.prober.probe = Some(Probe {
            seq,
            target: id,
            is_acked: false,
            missing_nacks: 0,
        });

        let deadline = now + self.config.probe_timeout * multiplier;
        self.timers.set(Timer::ProbeTimeout, deadline);
    }

    /// Starts a sync with every address that may lead to a cluster. Runs while this node has no
    /// peers.
    fn contact_seeds(&mut self) {
        let candidates = self.reconnect_candidates();
        let addresses: Vec<_> = self
            .seeds
            .iter()
            .map(|(seed, _)| seed)
            .chain(&self.rejoin_addresses)
            .chain(&candidates)
            .cloned()
            .collect();

        for address in addresses {
            self.start_sync(address);
        }
    }

    fn finish_probe(&mut self, now: Duration, probe: &Probe) {
        self.timers.cancel(&Timer::ProbeTimeout);
        if probe.is_acked {
            if let Some((_, acked_probes)) = &mut self.declared_down_by {
                *acked_probes += 1;
            }
            self.health.improve();
            return;
        }

        self.stats.failed_probes += 1;

        // Missing nacks point to a local problem rather than to the target. If no indirect probes
        // were sent, there is no evidence either way.
        self.health.degrade(probe.missing_nacks);

        let Some(index) = self.table.find(&probe.target.name) else {
            return;
        };

        let entry = self.table.get(index);
        if entry.member.id == probe.target && entry.state().is_active() {
            let incarnation = entry.incarnation;
            let accuser = self.local_member().id.name.clone();
            self.mark_suspect(now, index, incarnation, |suspicion, config| {
                suspicion.confirm(&[accuser], config)
            });
        }
    }

    /// Probes the target indirectly after the direct probe timed out, in case only the direct route
    /// is broken.
    pub(super) fn send_ping_reqs(&mut self) {
        let probe = self.prober.probe.as_ref();
        let Some(probe) = probe.filter(|probe| !probe.is_acked) else {
            return;
        };

        let seq = probe.seq;
        let generation = probe.target.generation;
        let Some(target) = self.table.find(&probe.target.name) else {
            return;
        };

        // Draw one more than needed, because the target may be among them.
        let mut helpers =
            self.random_members(self.config.indirect_checks + 1, MemberState::is_active);
        helpers.retain(|helper| *helper != target);
        helpers.truncate(self.config.indirect_checks);

        for helper in &helpers {
            let address = self.table.get(target).member.address.clone();
            let to = self.table.get(*helper).member.address.clone();
            let ping = Body::PingReq {
                seq,
                address,
                generation,
            };
            self.send(to, ping);
        }

        if let Some(probe) = &mut self.prober.probe {
            probe.missing_nacks = helpers.len();
        }
    }

    pub(super) fn send_ack(&mut self, to: A, seq: u32) {
        let digest = self.table.digest();
        self.send(to, Body::Ack { seq, digest });
    }

    /// Forwards or records an ack. Returns `true` if it is the first ack of this node's own probe.
    pub(super) fn handle_ack(&mut self, seq: u32) -> bool {
        if let Some(relay) = self.prober.relays.remove(&seq) {
            self.timers.cancel(&Timer::Relay(seq));
            self.send_ack(relay.requester, relay.seq);
            return false;
        }

        match &mut self.prober.probe {
            Some(probe) if probe.seq == seq && !probe.is_acked => {
                probe.is_acked = true;
                true
            }
            _ => false,
        }
    }

    /// Pings `to` on behalf of a member whose direct probe timed out.
    pub(super) fn handle_ping_req(
        &mut self,
        now: Duration,
        relay: Relay<A>,
        to: A,
        generation: NodeGeneration,
    ) {
        if self.prober.relays.len() >= MAX_RELAYS {
            return;
        }

        let seq = self.prober.next_seq();
        self.prober.relays.insert(seq, relay);

        // Time out early, so that the nack reaches the requester before its probe ends.
        let deadline = now + self.config.probe_timeout * 4 / 5;
        self.timers.set(Timer::Relay(seq), deadline);
        self.send(to, Body::Ping { seq, generation });
    }

    pub(super) fn handle_relay_timeout(&mut self, seq: u32) {
        if let Some(relay) = self.prober.relays.remove(&seq) {
            self.send(relay.requester, Body::Nack(relay.seq));
        }
    }
}
