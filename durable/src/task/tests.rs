//! A seeded test of the [`Limiter`] against a model of the nodes and their running attempts.

use std::collections::BTreeMap;
use std::time::Duration;

use greenroom_machine::SeededRng;
use greenroom_sim::{Coverage, for_seeds};

use super::limiter::{Limiter, RESERVATION};
use crate::wire::{Demand, Grant, Permit, Report};

const NODES: usize = 3;
const SHARDS: usize = 4;
const KEYS: [&str; 5] = ["a", "b", "c", "d", "e"];
const MAX_CONCURRENT: usize = 3;
const MAX_PER_KEY: usize = 2;

/// The name of each kind, and its `max_concurrent`.
const KINDS: [(&str, Option<usize>); 2] = [("charge", Some(MAX_CONCURRENT)), ("post", None)];

/// The number of attempts that the limits of both kinds allow.
const CAPACITY: usize = MAX_CONCURRENT + KEYS.len() * MAX_PER_KEY;

#[derive(Clone, Copy, Default)]
struct Lease {
    node: usize,
    epoch: u64,
}

#[derive(Debug)]
struct Attempt {
    shard: usize,
    permit: Permit,
}

enum Packet {
    Report(Report),
    Grant {
        session: u64,
        number: u64,
        grant: Grant,
    },
}

struct Model {
    rng: SeededRng,
    now: Duration,
    limiter: Limiter,
    /// The latest report of each node. It ignores the answers to earlier ones.
    reports: [Report; NODES],
    leases: [Lease; SHARDS],
    attempts: Vec<Attempt>,
    network: Vec<Packet>,
    coverage: Coverage,
}

impl Model {
    fn new(seed: u64) -> Self {
        let mut model = Self {
            rng: SeededRng::new(seed),
            now: Duration::ZERO,
            limiter: Limiter::new(1, SHARDS as u32),
            reports: Default::default(),
            leases: Default::default(),
            attempts: Vec::new(),
            network: Vec::new(),
            coverage: Coverage::default(),
        };

        for node in 0..NODES {
            model.crash(node);
        }
        model
    }

    fn pick(&mut self, len: usize) -> usize {
        self.rng.random_below(len as u64) as usize
    }

    fn epochs(&self, node: usize) -> Vec<Option<u64>> {
        self.leases
            .map(|lease| (lease.node == node).then_some(lease.epoch))
            .into()
    }

    fn shards(&self, node: usize) -> Vec<usize> {
        (0..SHARDS)
            .filter(|shard| self.leases[*shard].node == node)
            .collect()
    }

    fn move_shard(&mut self, shard: usize) {
        self.leases[shard].node = self.pick(NODES);
        self.leases[shard].epoch += 1;
        self.attempts.retain(|attempt| attempt.shard != shard);
    }

    fn crash(&mut self, node: usize) {
        let running = self.attempts.len();
        for shard in self.shards(node) {
            self.move_shard(shard);
        }
        let lost = running - self.attempts.len();
        self.coverage.add("crashed attempt", lost as u64);

        self.reports[node] = Report {
            session: self.rng.next_u64(),
            ..Report::default()
        };
    }

    /// Sends a report that wants all permits of `keys`, if the node has a shard.
    fn send_report(&mut self, node: usize, keys: &[&str], room: usize) {
        let keys = if self.shards(node).is_empty() {
            &[]
        } else {
            keys
        };

        let kinds = KINDS.map(|(kind, max_concurrent)| {
            let mut held = BTreeMap::new();
            for Attempt { shard, permit } in &self.attempts {
                if self.leases[*shard].node == node && *permit.kind == *kind {
                    *held.entry((*permit.key).into()).or_default() += 1;
                }
            }

            let demand = Demand {
                max_concurrent,
                max_per_key: Some(MAX_PER_KEY),
                room,
                held,
                wanted: keys.iter().map(|&key| (key.into(), MAX_PER_KEY)).collect(),
            };
            (kind.into(), demand)
        });

        let epochs = self.epochs(node);
        let report = &mut self.reports[node];
        report.epochs = epochs;
        report.kinds = kinds.into();
        report.number += 1;
        self.network.push(Packet::Report(report.clone()));
    }

    fn deliver(&mut self, packet: Packet) {
        match packet {
            Packet::Report(report) => self.network.push(Packet::Grant {
                session: report.session,
                number: report.number,
                grant: self.limiter.report(report, self.now),
            }),
            Packet::Grant {
                session,
                number,
                grant,
            } => {
                let is_awaited =
                    |report: &Report| report.session == session && report.number == number;
                match self.reports.iter().position(is_awaited) {
                    Some(node) => self.start_attempts(node, grant),
                    None => self.coverage.add("lost permit", grant.permits.len() as u64),
                }
            }
        }
    }

    fn start_attempts(&mut self, node: usize, grant: Grant) {
        self.reports[node].limiter = Some(grant.limiter);
        if self.reports[node].epochs != self.epochs(node) {
            return;
        }

        let shards = self.shards(node);
        for permit in grant.permits {
            let demand = self.reports[node]
                .kinds
                .get_mut(&permit.kind)
                .expect("a known kind");
            let is_wanted = demand.room > 0 && demand.wanted.contains_key(&permit.key);
            assert!(is_wanted, "the node must want {permit:?}");
            demand.room -= 1;

            let permits = self.attempts.iter().map(|attempt| &attempt.permit);
            let of_kind = permits.filter(|held| held.kind == permit.kind);
            let of_key = of_kind.clone().filter(|held| held.key == permit.key);
            let key_has_room = of_key.count() < MAX_PER_KEY;
            let kind_has_room = demand
                .max_concurrent
                .is_none_or(|max| of_kind.count() < max);
            let fits = key_has_room && kind_has_room;
            assert!(fits, "{permit:?} must fit beside {:?}", self.attempts);

            let shard = shards[self.pick(shards.len())];
            self.attempts.push(Attempt { shard, permit });
        }
    }

    fn random_step(&mut self) {
        self.now += Duration::from_millis(self.rng.random_below(200));
        let node = self.pick(NODES);
        let shard = self.pick(SHARDS);

        match self.pick(100) {
            0 => self.crash(node),
            1 => self.move_shard(shard),
            2 => {
                self.limiter = Limiter::new(self.limiter.epoch + 1, SHARDS as u32);
                self.coverage
                    .add("inherited attempt", self.attempts.len() as u64);
            }
            3..10 => self.attempts.retain(|_| self.rng.random_bool(0.6)),
            10..35 => {
                let mut keys = KEYS.to_vec();
                keys.retain(|_| self.rng.random_bool(0.6));
                let room = self.pick(6);
                self.send_report(node, &keys, room);
            }
            _ if self.network.is_empty() => {}
            _ => self.deliver_random_packet(),
        }
    }

    /// Takes a random packet from the network, which can duplicate or lose it.
    fn deliver_random_packet(&mut self) {
        let index = self.pick(self.network.len());
        let packet = self.network.swap_remove(index);

        if let Packet::Report(report) = &packet
            && self.rng.random_bool(0.1)
        {
            self.network.push(Packet::Report(report.clone()));
        }
        if self.rng.random_bool(0.95) {
            self.deliver(packet);
        }
    }

    /// Lets each of `nodes` ask for all permits twice, so that it also gets the reserved ones.
    fn exchange(&mut self, nodes: &[usize]) {
        for node in nodes.repeat(2) {
            self.send_report(node, &KEYS, CAPACITY);
            while let Some(packet) = self.network.pop() {
                self.deliver(packet);
            }
        }
    }

    fn check_turns(&mut self, nodes: &[usize]) {
        const ROUNDS: usize = 10;
        let mut started = Vec::new();
        for _ in 0..ROUNDS {
            self.attempts.clear();
            self.exchange(nodes);
            assert_eq!(self.attempts.len(), CAPACITY, "no permit may be leaked");
            started.extend(self.attempts.iter().map(|attempt| attempt.permit.clone()));
        }

        started.retain(|permit| *permit.kind == *KINDS[0].0);
        let turns = KEYS.map(|key| started.iter().filter(|permit| *permit.key == *key).count());

        // A key can lose a turn while the permits that it had before are still reported.
        let is_fair = |count: &usize| count.abs_diff(started.len() / KEYS.len()) <= 1;
        assert!(
            turns.iter().all(is_fair),
            "the keys must take turns: {turns:?}"
        );
    }

    /// The other nodes fall silent, and keep only the permits of their attempts.
    fn check_reservations(&mut self) {
        let node = self.leases[0].node;
        self.attempts
            .retain(|attempt| self.leases[attempt.shard].node != node);
        self.exchange(&[node]);

        let reserved = CAPACITY - self.attempts.len();
        self.coverage.add("revoked permit", reserved as u64);

        for _ in 1..NODES {
            self.now += RESERVATION;
            self.exchange(&[node]);
        }
        assert_eq!(self.attempts.len(), CAPACITY, "reservations must expire");
    }
}

#[test]
fn limiter_keeps_limits_and_turns_and_leaks_no_permit_under_random_faults() {
    let mut coverage = Coverage::default();
    for_seeds(0..30, |seed| {
        let mut model = Model::new(seed);
        for _ in 0..600 {
            model.random_step();
        }

        // The nodes learn the epoch of the limiter, and then get what it has reserved.
        let nodes = Vec::from_iter(0..NODES);
        for _ in 0..2 {
            model.exchange(&nodes);
        }

        model.check_turns(&nodes);
        model.check_reservations();
        coverage += model.coverage;
    });

    let cases = [
        "crashed attempt",
        "inherited attempt",
        "lost permit",
        "revoked permit",
    ];
    coverage.require(cases.map(|case| (case, 1)));
}
