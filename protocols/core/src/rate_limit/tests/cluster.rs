//! Five simulated nodes, each with a local limiter and Poisson arrivals.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use greenroom_machine::{Machine, NodeName, SeededRng};
use greenroom_sim::{Effect, Link, Node, NodeId, Received, World};

use crate::rate_limit::{
    GlobalRateLimitConfig, Input, LEASE_DURATION, Message, Output, RENEW_INTERVAL, RateLimitNode,
    Usage,
};
use crate::test_support::ms;

pub(super) const NODES: usize = 5;

/// The cluster's leader. Every node learns of it in spite of any fault, as through a database.
const LEADER: usize = NODES - 1;

/// The fraction of the load that each node receives.
pub(super) const SKEW: [f64; NODES] = [0.8, 0.1, 0.05, 0.05, 0.0];

pub(super) fn name(index: usize) -> NodeName {
    index.to_string().parse().expect("a valid name")
}

pub(super) struct SimNode {
    pub(super) machine: RateLimitNode,
    index: usize,
    calls_per_second: Rc<Cell<[f64; NODES]>>,
    rng: SeededRng,
    now: Duration,
    renew_at: Duration,
    available: u32,
    expires_at: Duration,
    demand: u64,
    /// The admitted permits that have not been emitted as an event.
    admitted: u32,
}

impl SimNode {
    /// Makes the calls that have arrived since the previous step, except during a pause.
    fn make_calls(&mut self, now: Duration) {
        let elapsed = (now - self.now).min(RENEW_INTERVAL).as_secs_f64();
        self.now = now;

        if now >= self.expires_at {
            self.available = 0;
        }

        let cost = self.machine.max_cost();
        let mut expected_calls = elapsed * self.calls_per_second.get()[self.index];
        loop {
            expected_calls += (1.0 - self.rng.random_fraction()).ln();
            if expected_calls <= 0.0 {
                return;
            }

            self.demand += u64::from(cost);
            if self.available >= cost {
                self.available -= cost;
                self.admitted += cost;
            }
        }
    }
}

impl Machine for SimNode {
    type Input = Input;
    type Output = Effect<Message, u32>;

    fn handle(&mut self, now: Duration, input: Input) {
        self.make_calls(now);
        self.machine.handle(now, input);
    }

    fn handle_timeout(&mut self, now: Duration) {
        self.make_calls(now);
        self.renew_at = now + RENEW_INTERVAL;
        let withdrawn = self.available.saturating_sub(self.machine.batch_size());
        self.available -= withdrawn;

        let usage = Usage {
            demand: std::mem::take(&mut self.demand),
            withdrawn,
            available: self.available,
        };
        self.machine.handle(now, Input::Renew(usage));
        if self.machine.needs_leader() {
            self.machine.handle(now, Input::Leader(name(LEADER)));
        }
    }

    fn poll_output(&mut self) -> Option<Self::Output> {
        while let Some(output) = self.machine.poll_output() {
            match output {
                Output::Send(to, message) => {
                    let to = NodeId(to.as_str().parse().expect("names are indexes"));
                    return Some(Effect::Send { to, message });
                }
                Output::Supply(permits) => {
                    self.available += permits;
                    self.expires_at = self.now + LEASE_DURATION;
                }
            }
        }

        (self.admitted > 0).then(|| Effect::Event(std::mem::take(&mut self.admitted)))
    }

    fn poll_timeout(&self) -> Option<Duration> {
        Some(self.renew_at)
    }
}

impl Node for SimNode {
    type Message = Message;
    type Event = u32;
    type Record = ();

    fn received(received: Received<Message>) -> Input {
        match received {
            Received::Message { message, .. } => Input::Received(message),
            other => unreachable!("a node without streams or a disk received {other:?}"),
        }
    }

    fn effect(output: Self::Output) -> Effect<Message, u32> {
        output
    }
}

pub(super) struct Cluster {
    pub(super) world: World<SimNode>,
    calls_per_second: Rc<Cell<[f64; NODES]>>,
    /// The limit in permits per second.
    rate: f64,
    cost: f64,
    /// The most permits by which an interval that ends at `checked_at` exceeds the rate.
    excess: f64,
    checked_at: Duration,
    /// The most permits by which any interval has exceeded the rate.
    pub(super) max_excess: f64,
}

impl Cluster {
    pub(super) fn new(seed: u64, config: &GlobalRateLimitConfig) -> Self {
        let mut world = World::new(seed, Link::datagram(ms(1)..ms(10)));
        let calls_per_second = Rc::new(Cell::new([0.0; NODES]));
        for index in 0..NODES {
            let config = config.clone();
            let load = Rc::clone(&calls_per_second);
            world.add(move |boot| {
                let members = (0..NODES).map(name).collect();
                let machine = RateLimitNode::new(name(index), config.clone(), members, boot.now);
                let mut rng = SeededRng::new(boot.seed);
                SimNode {
                    machine: machine.expect("a valid configuration"),
                    index,
                    calls_per_second: Rc::clone(&load),
                    now: boot.now,
                    renew_at: boot.now + rng.duration_up_to(RENEW_INTERVAL),
                    rng,
                    available: 0,
                    expires_at: boot.now,
                    demand: 0,
                    admitted: 0,
                }
            });
        }

        Self {
            world,
            calls_per_second,
            rate: f64::from(config.permits) / config.period.as_secs_f64(),
            cost: config.max_cost.into(),
            excess: 0.0,
            checked_at: Duration::ZERO,
            max_excess: 0.0,
        }
    }

    /// Offers each node its multiple of the limit in `load` for `duration`. Returns the multiple of
    /// the limit that each node admitted.
    pub(super) fn run(&mut self, load: [f64; NODES], duration: Duration) -> [f64; NODES] {
        let calls_per_second = load.map(|load| load * self.rate / self.cost);
        self.calls_per_second.set(calls_per_second);
        self.world.run(duration);

        let mut admitted = [0.0; NODES];
        for (at, node, permits) in self.world.take_events() {
            let replenished = (at - self.checked_at).as_secs_f64() * self.rate;
            self.excess = (self.excess - replenished).max(0.0) + f64::from(permits);
            self.checked_at = at;
            self.max_excess = self.max_excess.max(self.excess);
            admitted[node.index()] += f64::from(permits) / self.rate / duration.as_secs_f64();
        }

        admitted
    }

    /// Like [`run`](Self::run), but returns the total of all nodes.
    pub(super) fn total(&mut self, load: [f64; NODES], duration: Duration) -> f64 {
        self.run(load, duration).iter().sum()
    }
}

/// Returns [`SKEW`] for a total of `load` times the limit, with `hot` as the busiest node.
pub(super) fn skewed(load: f64, hot: usize) -> [f64; NODES] {
    let mut load = SKEW.map(|fraction| fraction * load);
    load.rotate_right(hot % NODES);
    load
}

/// Returns the documented bound on the permits by which any interval exceeds the rate, if no node
/// starts in it and no share is reclaimed from a running node.
pub(super) fn excess_bound(config: &GlobalRateLimitConfig) -> f64 {
    f64::from(2 * config.burst + NODES as u32 * config.max_cost)
}
