//! [`FaultMix`] and [`FaultSampler`]: generating a random fault schedule from a seed.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use greenroom_machine::SeededRng;

use super::{Fault, Schedule, ScheduledFault};
use crate::node::NodeId;

type FaultGenerator<F> = Box<dyn Fn(&mut FaultSampler) -> F>;

const MIN_FAULT_DURATION: Duration = Duration::from_millis(1);

/// A generator of random fault schedules: the kinds of faults, and the maximum count of each.
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_sim::{Fault, FaultMix};
///
/// let mix = FaultMix::new(5, Duration::from_secs(60))
///     .with(3, |sampler| Fault::Crash(sampler.node()))
///     .with(2, |sampler| Fault::Partition(sampler.partition_side()))
///     .with(1, |sampler| Fault::ClockDrift(sampler.node(), sampler.integer(-200..200)));
/// println!("{}", mix.sample(7));
/// assert_eq!(mix.sample(7), mix.sample(7));
/// ```
pub struct FaultMix<F = Fault> {
    node_count: u32,
    duration: Duration,
    generators: Vec<(u64, FaultGenerator<F>)>,
}

impl<F> FaultMix<F> {
    /// Creates an empty fault mix whose faults target the first `node_count` nodes of the simulated
    /// cluster and end within `duration`.
    #[must_use]
    pub const fn new(node_count: u32, duration: Duration) -> Self {
        Self {
            node_count,
            duration,
            generators: Vec::new(),
        }
    }

    /// Returns the time within which all faults of a schedule end.
    #[must_use]
    pub const fn duration(&self) -> Duration {
        self.duration
    }

    /// Adds between 0 and `max_count` faults to each schedule, each created by `generator`.
    #[must_use]
    pub fn with(
        mut self,
        max_count: u32,
        generator: impl Fn(&mut FaultSampler) -> F + 'static,
    ) -> Self {
        self.generators
            .push((u64::from(max_count), Box::new(generator)));
        self
    }

    /// Samples the schedule for `seed`.
    ///
    /// Most faults are short, and the longest last a third of the mix's duration. Half of them
    /// start while another fault is active, because some bugs need a combination of faults. The
    /// overlap also unclogs links in a different order than they were clogged (FoundationDB's
    /// swizzle-clogging).
    #[must_use]
    pub fn sample(&self, seed: u64) -> Schedule<F> {
        // Invert the seed to get a different random sequence than the world with the same seed.
        let mut sampler = FaultSampler {
            rng: SeededRng::new(!seed),
            node_count: self.node_count,
            minority: Vec::new(),
        };

        let minority_len = self.node_count.saturating_sub(1) as usize / 2;
        sampler.minority = sampler.shuffled_nodes();
        sampler.minority.truncate(minority_len);

        let mut faults = Vec::new();
        for (max_count, generator) in &self.generators {
            for _ in 0..sampler.rng.random_below(max_count + 1) {
                let scheduled = sampler.schedule_fault(self.duration, &faults, generator);
                faults.push(scheduled);
            }
        }

        faults.sort_by_key(|scheduled| scheduled.at);
        Schedule(faults)
    }
}

impl FaultMix {
    /// Creates a mix with a few faults of every built-in kind. Faults that destroy durable records
    /// target only a minority of the nodes.
    #[must_use]
    pub fn all(node_count: u32, duration: Duration) -> Self {
        let second = Duration::from_secs(1);
        Self::new(node_count, duration)
            .with(3, |sampler| Fault::Crash(sampler.node()))
            .with(1, |sampler| Fault::Wipe(sampler.minority_node()))
            .with(1, |sampler| Fault::Removal(sampler.minority_node()))
            .with(2, |sampler| Fault::Pause(sampler.node()))
            .with(2, |sampler| {
                Fault::ConnectionReset(sampler.node(), sampler.node())
            })
            .with(5, |sampler| Fault::Clog(sampler.node(), sampler.node()))
            .with(2, |sampler| Fault::Partition(sampler.partition_side()))
            .with(1, |sampler| Fault::OneWay(sampler.partition_side()))
            .with(1, |sampler| {
                Fault::Bridge(sampler.node(), sampler.partition_side())
            })
            .with(1, |_| Fault::Chain)
            .with(1, |sampler| Fault::TornWrite(sampler.node()))
            .with(1, |sampler| Fault::BitRot(sampler.minority_node()))
            .with(1, |sampler| {
                Fault::MisdirectedWrite(sampler.minority_node())
            })
            .with(1, move |sampler| {
                Fault::SlowDisk(sampler.node(), sampler.duration(Duration::ZERO..second))
            })
            .with(1, |sampler| Fault::FailingDisk(sampler.node()))
            .with(1, |sampler| Fault::FullDisk(sampler.node()))
            .with(1, move |sampler| {
                Fault::ClockJump(sampler.node(), sampler.duration(Duration::ZERO..second))
            })
            .with(1, |sampler| {
                Fault::ClockDrift(sampler.node(), sampler.integer(-500..500))
            })
    }
}

impl<F> fmt::Debug for FaultMix<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FaultMix")
            .field("node_count", &self.node_count)
            .field("duration", &self.duration)
            .finish_non_exhaustive()
    }
}

/// A source of random fault parameters for one [`Schedule`].
#[derive(Debug)]
pub struct FaultSampler {
    rng: SeededRng,
    node_count: u32,
    /// The minority of nodes that faults which destroy durable records may target.
    minority: Vec<NodeId>,
}

impl FaultSampler {
    /// Returns a random node.
    pub fn node(&mut self) -> NodeId {
        NodeId(self.rng.random_below(u64::from(self.node_count)) as u32)
    }

    /// Returns a random node from a minority that is fixed for the whole schedule, or any node if
    /// there are at most two.
    ///
    /// Use this for faults that destroy durable data, which no protocol tolerates on a majority.
    pub fn minority_node(&mut self) -> NodeId {
        let index = self.rng.random_below(self.minority.len() as u64) as usize;
        if self.minority.is_empty() {
            self.node()
        } else {
            self.minority[index]
        }
    }

    /// Returns one side of a partition: a random set with at least one node and, if there are two
    /// or more, not all of them.
    pub fn partition_side(&mut self) -> BTreeSet<NodeId> {
        let max_count = u64::from(self.node_count.saturating_sub(1));
        let count = 1 + self.rng.random_below(max_count);

        self.shuffled_nodes()
            .into_iter()
            .take(count as usize)
            .collect()
    }

    /// Returns a random duration in `range`.
    pub fn duration(&mut self, range: Range<Duration>) -> Duration {
        self.rng.duration_in(&range)
    }

    /// Returns a random integer in `range`.
    pub fn integer(&mut self, range: Range<i32>) -> i32 {
        let span = i64::from(range.end) - i64::from(range.start);
        range.start + self.rng.random_below(span.max(0) as u64) as i32
    }

    fn shuffled_nodes(&mut self) -> Vec<NodeId> {
        let mut nodes: Vec<_> = (0..self.node_count).map(NodeId).collect();
        for end in (1..nodes.len()).rev() {
            nodes.swap(end, self.rng.random_below(end as u64 + 1) as usize);
        }
        nodes
    }

    /// Samples a fault with its start time and duration. The duration is log-uniform, so that
    /// faults both shorter and longer than a protocol's timeouts occur.
    fn schedule_fault<F>(
        &mut self,
        horizon: Duration,
        others: &[ScheduledFault<F>],
        generator: &FaultGenerator<F>,
    ) -> ScheduledFault<F> {
        let max_secs = (horizon / 3).max(MIN_FAULT_DURATION).as_secs_f64();
        let min_secs = (horizon / 3_000).max(MIN_FAULT_DURATION).as_secs_f64();
        let secs = min_secs * (max_secs / min_secs).powf(self.rng.random_fraction());
        let duration = Duration::from_millis((secs * 1e3) as u64).max(MIN_FAULT_DURATION);
        let latest_start = horizon.saturating_sub(duration);

        // Half of the indexes are out of range, so half of the faults start during another one.
        let index = self.rng.random_below(2 * others.len() as u64);
        let start_range = match others.get(index as usize) {
            Some(other) => other.at..other.at + other.duration,
            None => Duration::ZERO..latest_start,
        };

        let at = self.rng.duration_in(&start_range).min(latest_start);
        ScheduledFault {
            // Whole milliseconds are easier to read and precise enough.
            at: Duration::from_millis(at.as_millis() as u64),
            duration,
            fault: generator(self),
        }
    }
}
