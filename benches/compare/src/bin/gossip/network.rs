//! A datagram network in virtual time, which records what each node believes about the others.

use std::collections::BTreeMap;

use clap::ValueEnum;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::node::{Effect, Millis, Node, Setup};

const LATENCY: Millis = 1;
const SLOW_NODE: usize = 5;

/// How long the packets of the slow node flow between two stalls.
const FLOW: Millis = 100;

#[derive(Clone, Copy, ValueEnum)]
pub enum Condition {
    Healthy,
    /// Loses 5% of the packets.
    #[value(name = "loss_5")]
    Loss5,
    /// Loses 20% of the packets.
    #[value(name = "loss_20")]
    Loss20,
    /// Holds the packets of one node for 2 s at a time.
    #[value(name = "stall_2")]
    Stall2,
    /// Holds the packets of one node for 8 s at a time.
    #[value(name = "stall_8")]
    Stall8,
}

impl Condition {
    fn loss(self) -> f64 {
        match self {
            Self::Loss5 => 0.05,
            Self::Loss20 => 0.2,
            Self::Healthy | Self::Stall2 | Self::Stall8 => 0.0,
        }
    }

    /// Returns how long the packets of `node` are held at a time.
    fn stall(self, node: usize) -> Option<Millis> {
        match self {
            Self::Stall2 if node == SLOW_NODE => Some(2_000),
            Self::Stall8 if node == SLOW_NODE => Some(8_000),
            _ => None,
        }
    }
}

/// Returns whether a partition separates two nodes. It cuts off two fifths of the cluster.
pub fn are_separated(one: usize, other: usize) -> bool {
    (one % 5 < 2) != (other % 5 < 2)
}

enum Event<P> {
    Packet { from: usize, packet: P },
    Tick,
}

#[derive(Default)]
pub struct Counts {
    pub packets: u64,
    pub bytes: u64,
    /// The reports by a healthy node that a healthy node is down.
    pub false_deaths: u64,
}

/// What one node believes about another.
#[derive(Clone, Copy, Default)]
pub struct Belief {
    pub is_up: bool,
    pub has_new_metadata: bool,
}

/// The events of each instant, with the node that each is for.
type EventQueue<P> = BTreeMap<Millis, Vec<(usize, Event<P>)>>;

pub struct Network<N: Node> {
    pub condition: Condition,
    pub is_partitioned: bool,
    pub counts: Counts,
    now: Millis,
    random: SmallRng,
    cluster_size: usize,
    /// `None` before a node's start and after its crash.
    nodes: Vec<Option<N>>,
    next_ticks: Vec<Option<Millis>>,
    queue: EventQueue<N::Packet>,
    /// By observer, then by subject.
    beliefs: Vec<Vec<Belief>>,
}

impl<N: Node> Network<N> {
    /// Returns a network with room for `cluster_size` nodes and `newcomers` more.
    pub fn new(cluster_size: usize, newcomers: usize, seed: u64) -> Self {
        let slots = cluster_size + newcomers;
        Self {
            condition: Condition::Healthy,
            is_partitioned: false,
            counts: Counts::default(),
            now: 0,
            random: SmallRng::seed_from_u64(seed),
            cluster_size,
            nodes: (0..slots).map(|_| None).collect(),
            next_ticks: vec![None; slots],
            queue: BTreeMap::new(),
            beliefs: vec![vec![Belief::default(); slots]; slots],
        }
    }

    pub fn start(&mut self, index: usize) {
        self.nodes[index] = Some(N::start(&Setup {
            index,
            cluster_size: self.cluster_size,
            seed: self.random.random(),
            now: self.now,
        }));
        self.step(index, |_, _| {});
    }

    pub fn crash(&mut self, index: usize) {
        self.nodes[index] = None;
    }

    pub fn change_metadata(&mut self, index: usize) {
        self.step(index, N::change_metadata);
    }

    pub fn wait(&mut self, time: Millis) {
        self.run(time, |_| false);
    }

    pub fn wait_up_to(&mut self, limit: Millis) {
        let time = self.random.random_range(0..limit);
        self.wait(time);
    }

    /// Returns the time until `holds` for the belief of each healthy node about each other one,
    /// or `None` after `limit`. It gets the observer, the subject and the belief.
    pub fn time_until(
        &mut self,
        limit: Millis,
        holds: impl Fn(usize, usize, Belief) -> bool,
    ) -> Option<Millis> {
        self.run(limit, |network| {
            let healthy = (0..network.nodes.len()).filter(|node| network.is_healthy(*node));
            healthy.clone().all(|observer| {
                let mut subjects = healthy.clone().filter(|subject| *subject != observer);
                subjects.all(|subject| holds(observer, subject, network.beliefs[observer][subject]))
            })
        })
    }

    /// Returns the time until no healthy node believes that `crashed` is up.
    pub fn time_until_dropped(&mut self, limit: Millis, crashed: usize) -> Option<Millis> {
        self.run(limit, |network| {
            let mut healthy = (0..network.nodes.len()).filter(|node| network.is_healthy(*node));
            healthy.all(|observer| !network.beliefs[observer][crashed].is_up)
        })
    }

    fn is_healthy(&self, node: usize) -> bool {
        self.nodes[node].is_some() && self.condition.stall(node).is_none()
    }

    fn run(&mut self, limit: Millis, is_done: impl Fn(&Self) -> bool) -> Option<Millis> {
        let start = self.now;
        let mut has_news = true;

        while !(has_news && is_done(self)) {
            let next = self.queue.first_entry();
            let Some(next) = next.filter(|next| *next.key() <= start + limit) else {
                self.now = start + limit;
                return None;
            };

            let (now, events) = next.remove_entry();
            self.now = now;
            has_news = false;
            for (index, event) in events {
                has_news |= match event {
                    Event::Packet { from, packet } => {
                        self.step(index, |node, now| node.receive(now, from, packet))
                    }
                    Event::Tick => {
                        let due = self.next_ticks[index].take_if(|at| *at == now);
                        due.is_some() && self.step(index, N::tick)
                    }
                };
            }
        }

        Some(self.now - start)
    }

    /// Lets a node act, unless it has crashed, and returns whether it has reported any news.
    fn step(&mut self, index: usize, act: impl FnOnce(&mut N, Millis)) -> bool {
        let Some(node) = &mut self.nodes[index] else {
            return false;
        };
        act(node, self.now);
        let effects = node.take_effects(self.now);

        if let Some(at) = node.next_tick().map(|at| at.max(self.now))
            && self.next_ticks[index].is_none_or(|planned| at < planned)
        {
            self.next_ticks[index] = Some(at);
            self.queue.entry(at).or_default().push((index, Event::Tick));
        }

        let mut has_news = false;
        for effect in effects {
            has_news |= !matches!(effect, Effect::Send { .. });
            match effect {
                Effect::Send { to, bytes, packet } => self.send(index, to, bytes, packet),
                Effect::Up(subject) => self.beliefs[index][subject].is_up = true,
                Effect::Down(subject) => {
                    self.beliefs[index][subject].is_up = false;
                    let is_false = self.is_healthy(index) && self.is_healthy(subject);
                    self.counts.false_deaths += u64::from(is_false);
                }
                Effect::MetadataChanged(subject) => {
                    self.beliefs[index][subject].has_new_metadata = true;
                }
            }
        }
        has_news
    }

    fn send(&mut self, from: usize, to: usize, bytes: usize, packet: N::Packet) {
        self.counts.packets += 1;
        self.counts.bytes += bytes as u64;

        let is_cut = self.is_partitioned && are_separated(from, to);
        if is_cut || self.random.random_bool(self.condition.loss()) {
            return;
        }

        let mut arrival = self.now + LATENCY;
        if let Some(stall) = self.condition.stall(from).or(self.condition.stall(to)) {
            arrival += stall.saturating_sub(arrival % (stall + FLOW));
        }

        let event = Event::Packet { from, packet };
        self.queue.entry(arrival).or_default().push((to, event));
    }
}
