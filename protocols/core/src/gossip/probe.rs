//! The SWIM failure detector: direct and indirect probes.

use std::collections::BTreeMap;
use std::time::Duration;

use greenroom_machine::NodeGeneration;

use super::machine::{Gossip, Timer};
use super::member::{MemberId, MemberState};
use super::message::Body;

/// The probes in flight.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Prober<A> {
    /// The sequence number of the latest ping, whether local or relayed.
    last_seq: u32,
    probe: Option<Probe>,
    /// Pings sent on behalf of other members, by local sequence number.
    relays: BTreeMap<u32, Relay<A>>,
    /// When a probe of this node was last acked, and by which member.
    pub(super) last_ack: Option<(Duration, MemberId)>,
}

/// The probe of the current probe interval.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Probe {
    seq: u32,
    target: MemberId,
    is_acked: bool,
    /// The number of members that were sent a ping-req and have not returned a nack.
    missing_nacks: usize,
    /// The local health multiplier when the probe started.
    multiplier: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Relay<A> {
    pub(super) requester: A,
    /// The sequence number of the requester's probe.
    pub(super) seq: u32,
}

/// What a ping carries. One that is likely to be lost must not use up the transmissions of updates.
#[derive(Clone, Copy)]
pub(super) enum Piggyback {
    Updates,
    Nothing,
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
            last_ack: None,
        }
    }

    pub(super) const fn next_seq(&mut self) -> u32 {
        self.last_seq = self.last_seq.wrapping_add(1);
        self.last_seq
    }

    /// Records that an indirect prober is reachable but got no ack from the target.
    pub(super) fn handle_nack(&mut self, seq: u32) {
        if let Some(probe) = self.probe.as_mut().filter(|pending| pending.seq == seq) {
            probe.missing_nacks = probe.missing_nacks.saturating_sub(1);
        }
    }
}

impl<A: Clone + Eq> Gossip<A> {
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

        for index in self.neighbors.update(&self.table, &mut self.rng) {
            self.table.get_mut(index).phi_accrual = self.new_phi_accrual(now);
        }

        let Some(index) = self.neighbors.next(&mut self.rng) else {
            self.contact_seeds();
            return;
        };

        let seq = self.prober.next_seq();
        self.ping(index, seq, Piggyback::Updates);

        self.stats.probes += 1;
        self.prober.probe = Some(Probe {
            seq,
            target: self.table.get(index).member.id.clone(),
            is_acked: false,
            missing_nacks: 0,
            multiplier,
        });

        let deadline = now + self.config.probe_timeout * multiplier;
        self.timers.set(Timer::ProbeTimeout, deadline);
    }

    /// Forgets the probes in flight, without any conclusion.
    pub(super) fn cancel_probes(&mut self) {
        self.prober.probe = None;
        self.timers.cancel(&Timer::ProbeTimeout);
        self.end_sweep();
    }

    pub(super) fn ping(&mut self, index: u32, seq: u32, piggyback: Piggyback) {
        let target = self.table.get(index);
        let to = target.member.address.clone();
        let generation = target.member.id.generation;
        let ping = Body::Ping { seq, generation };

        match (target.state(), piggyback) {
            // Send the suspicion with the ping, so that the target can refute it.
            (MemberState::Suspect, _) => {
                let updates = vec![target.to_update()];
                self.send_with_updates(to, ping, updates);
            }
            (_, Piggyback::Updates) => self.send(to, ping),
            (_, Piggyback::Nothing) => self.send_with_updates(to, ping, Vec::new()),
        }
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

        let Some(index) = self.table.find_active(&probe.target) else {
            return;
        };
        self.accuse(now, index);

        let is_single_failure = probe.missing_nacks == 0 && self.table.suspect_count() == 1;
        if !is_single_failure {
            self.start_sweep(now, probe.multiplier);
        }
    }

    /// Suspects the member at `index`, which has failed a probe of this node.
    pub(super) fn accuse(&mut self, now: Duration, index: u32) {
        let incarnation = self.table.get(index).incarnation;
        let accuser = self.local_member().id.name.clone();
        self.mark_suspect(now, index, incarnation, |suspicion, config| {
            suspicion.confirm(&[accuser], config)
        });
    }

    pub(super) fn handle_probe_timeout(&mut self) {
        let probe = self.prober.probe.as_ref();
        let Some(probe) = probe.filter(|probe| !probe.is_acked) else {
            return;
        };
        let Some(index) = self.table.find_active(&probe.target) else {
            return;
        };

        let helper_count = self.retry_ping(index, probe.seq, self.config.indirect_checks);
        if let Some(probe) = &mut self.prober.probe {
            probe.missing_nacks = helper_count;
        }
    }

    /// Pings the member at `index` again, and also through up to `helper_count` others, in case
    /// only the direct route is broken. Returns how many of those were asked.
    pub(super) fn retry_ping(&mut self, index: u32, seq: u32, helper_count: usize) -> usize {
        self.ping(index, seq, Piggyback::Nothing);

        let helpers = self.random_helpers(helper_count, index);
        for helper in &helpers {
            let target = &self.table.get(index).member;
            let ping = Body::PingReq {
                seq,
                address: target.address.clone(),
                generation: target.id.generation,
            };
            let to = self.table.get(*helper).member.address.clone();
            self.send_with_updates(to, ping, Vec::new());
        }

        helpers.len()
    }

    pub(super) fn send_ack(&mut self, to: A, seq: u32) {
        let digest = self.table.digest();
        self.send(to, Body::Ack { seq, digest });
    }

    /// Forwards or records an ack. Returns `true` if it is the first ack of the probe of this
    /// interval.
    pub(super) fn handle_ack(&mut self, now: Duration, seq: u32) -> bool {
        if let Some(relay) = self.prober.relays.remove(&seq) {
            self.timers.cancel(&Timer::Relay(seq));
            self.send_ack(relay.requester, relay.seq);
            return false;
        }

        match &mut self.prober.probe {
            Some(probe) if probe.seq == seq && !probe.is_acked => {
                probe.is_acked = true;
                self.prober.last_ack = Some((now, probe.target.clone()));
                true
            }
            _ => {
                self.handle_sweep_ack(now, seq);
                false
            }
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
        self.send_with_updates(to, Body::Ping { seq, generation }, Vec::new());
    }

    pub(super) fn handle_relay_timeout(&mut self, seq: u32) {
        if let Some(relay) = self.prober.relays.remove(&seq) {
            self.send(relay.requester, Body::Nack(relay.seq));
        }
    }
}
