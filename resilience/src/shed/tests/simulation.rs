//! Simulations of a single-queue server under bursts and overload.

use std::collections::VecDeque;

use super::*;
use crate::backoff::random_fraction;

/// A server with one worker, a service time of 1 ms, and Poisson arrivals.
struct Server {
    codel: Codel,
    queue: VecDeque<(Duration, Criticality)>,
    /// The time at which the worker becomes free.
    free_at: Duration,
    next_arrival: Duration,
    rng: ChaCha8Rng,
}

/// Arrived and served calls per criticality, and the queue delays of the served calls.
#[derive(Debug, Default)]
struct RunStats {
    arrived: [u32; 4],
    served: [u32; 4],
    waits: Vec<Duration>,
}

impl RunStats {
    fn served_ratio(&self, criticality: Criticality) -> f64 {
        let index = criticality.index();
        f64::from(self.served[index]) / f64::from(self.arrived[index])
    }

    fn median_wait(&mut self) -> Duration {
        self.waits.sort_unstable();
        self.waits[self.waits.len() / 2]
    }

    fn shed(&self) -> u32 {
        self.arrived.iter().sum::<u32>() - self.served.iter().sum::<u32>()
    }
}

impl Server {
    fn new() -> Self {
        Self {
            codel: Codel::new(CodelConfig::target(ms(10))),
            queue: VecDeque::new(),
            free_at: ms(0),
            next_arrival: ms(0),
            rng: ChaCha8Rng::seed_from_u64(11),
        }
    }

    /// Runs for `duration` at `load` times the server's capacity. `mix` is the fraction of calls of
    /// each criticality.
    fn run(&mut self, duration: Duration, load: f64, mix: [f64; 4]) -> RunStats {
        let mut stats = RunStats::default();
        self.next_arrival = self.next_arrival.max(self.free_at);

        let until = self.next_arrival + duration;
        while self.next_arrival < until || !self.queue.is_empty() {
            let starts_at = self
                .queue
                .front()
                .map(|(arrived_at, _)| self.free_at.max(*arrived_at));

            if self.next_arrival < until
                && starts_at.is_none_or(|starts_at| self.next_arrival <= starts_at)
            {
                let criticality = self.sample_criticality(mix);
                stats.arrived[criticality.index()] += 1;
                self.queue.push_back((self.next_arrival, criticality));

                let gap = -(1.0 - random_fraction(&mut self.rng)).ln() / load;
                self.next_arrival += ms(1).mul_f64(gap);
                continue;
            }

            let (arrived_at, criticality) = self.queue.pop_front().expect("a call is queued");
            let now = self.free_at.max(arrived_at);
            if self.codel.admit(now - arrived_at, criticality, now) {
                stats.served[criticality.index()] += 1;
                stats.waits.push(now - arrived_at);
                self.free_at = now + ms(1);
            } else {
                self.free_at = now;
            }
        }

        stats
    }

    fn sample_criticality(&mut self, mix: [f64; 4]) -> Criticality {
        let mut roll = random_fraction(&mut self.rng);
        let found = Criticality::ALL.into_iter().zip(mix).find(|(_, weight)| {
            roll -= weight;
            roll < 0.0
        });
        found.map_or(CriticalPlus, |(criticality, _)| criticality)
    }
}

const ALL_CRITICAL: [f64; 4] = [0.0, 0.0, 1.0, 0.0];
const ALL_SHEDDABLE: [f64; 4] = [1.0, 0.0, 0.0, 0.0];

#[test]
fn overload_keeps_queue_delay_near_target() {
    for (load, mix, max_wait_ms) in [
        (1.2, ALL_CRITICAL, 20),
        (2.0, ALL_CRITICAL, 20),
        (10.0, ALL_CRITICAL, 20),
        (2.0, ALL_SHEDDABLE, 10),
    ] {
        let mut server = Server::new();
        server.run(ms(2_000), load, mix);
        let mut stats = server.run(ms(20_000), load, mix);
        let served = stats.waits.len();
        assert!(
            served > 19_000,
            "the worker must stay busy: served {served} at load {load}"
        );

        let late = stats
            .waits
            .iter()
            .filter(|wait| **wait > ms(max_wait_ms))
            .count();
        assert!(late * 20 < served, "{late} of {served} at {load}");

        let median = stats.median_wait();
        assert!(median >= ms(max_wait_ms / 2), "{median:?} at {load}");
    }
}

#[test]
fn load_below_capacity_is_rarely_shed() {
    for load in [0.3, 0.8, 0.9] {
        let stats = Server::new().run(ms(60_000), load, ALL_SHEDDABLE);
        assert!(
            stats.shed() * 200 < stats.arrived[0],
            "{} of {:?}",
            stats.shed(),
            stats.arrived
        );
    }
}

#[test]
fn burst_shorter_than_interval_is_not_shed() {
    let mut server = Server::new();
    for _ in 0..100 {
        // A burst at 10 times capacity, which takes the worker 90 ms to drain.
        let stats = server.run(ms(8), 10.0, ALL_SHEDDABLE);
        assert_eq!(stats.shed(), 0);
        server.next_arrival += ms(50);
    }
}

#[test]
fn less_critical_calls_are_shed_first() {
    let mix = [0.4, 0.2, 0.3, 0.1];
    let mut server = Server::new();
    server.run(ms(1_000), 2.0, mix);

    // Half of the load can be served. Critical and critical-plus calls use 80% of the capacity,
    // which leaves enough for half of the sheddable-plus calls.
    let stats = server.run(ms(20_000), 2.0, mix);
    assert!(
        stats.served_ratio(CriticalPlus) > 0.99,
        "{:?}",
        stats.served
    );
    assert!(stats.served_ratio(Critical) > 0.97, "{:?}", stats.served);

    let ratio = stats.served_ratio(SheddablePlus);
    assert!((0.2..0.8).contains(&ratio), "{ratio}");
    assert!(
        stats.served_ratio(Sheddable) < 0.25,
        "{:?} {:?}",
        stats.arrived,
        stats.served
    );
}

#[test]
fn shedding_stops_after_overload() {
    let mut server = Server::new();
    assert!(server.run(ms(1_000), 3.0, ALL_CRITICAL).shed() > 500);
    let after = server.run(ms(1_000), 0.5, ALL_CRITICAL);
    assert_eq!(after.shed(), 0);
}
