//! [`FaultMix`]: what kinds of faults a scenario wants, and [`Draw`], by which they come from a seed.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use greenroom_machine::SeededRng;

use super::{Fault, Schedule, ScheduledFault};
use crate::node::NodeId;

/// How a fault is drawn.
type FaultGenerator = Box<dyn Fn(&mut FaultSampler) -> Fault>;

/// The shortest time of a fault.
const MIN_FAULT_DURATION: Duration = Duration::from_millis(1);

/// What schedules of faults are made of: so many at most of each kind.
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_sim::{Fault, FaultMix};
///
/// let mix = FaultMix::new(5, Duration::from_secs(60))
///     .with(3, |draw| Fault::Crash(draw.node()))
///     .with(2, |draw| Fault::Partition(draw.partition_side()))
///     .with(1, |draw| Fault::ClockDrift(draw.node(), draw.integer(-200..200)));
/// println!("{}", mix.sample(7));
/// assert_eq!(mix.sample(7), mix.sample(7));
/// ```
pub struct FaultMix {
    node_count: u32,
    duration: Duration,
    generators: Vec<(u64, FaultGenerator)>,
}

impl FaultMix {
    /// No faults yet. They will hit the first nodes of a world, so many, and all are over after
    /// this time.
    #[must_use]
    pub const fn new(node_count: u32, duration: Duration) -> Self {
        Self {
            node_count,
            duration,
            generators: Vec::new(),
        }
    }

    /// A little of everything that a world can do to a node. What destroys durable records hits a
    /// minority.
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

    /// Up to so many faults that are drawn like this.
    #[must_use]
    pub fn with(
        mut self,
        max_count: u32,
        generator: impl Fn(&mut FaultSampler) -> Fault + 'static,
    ) -> Self {
        self.generators
            .push((u64::from(max_count), Box::new(generator)));
        self
    }

    /// The schedule of this seed. Most of its faults are short, and some last for up to a third of
    /// the time. Half of them begin while another one lasts: together they do what none does alone,
    /// and ways that are clogged one after another are freed in another order.
    #[must_use]
    pub fn sample(&self, seed: u64) -> Schedule {
        // Another stream than that of the world which has the same seed.
        let mut sampler = FaultSampler {
            rng: SeededRng::new(!seed),
            node_count: self.node_count,
            minority: Vec::new(),
        };
        sampler.minority = sampler.shuffled_nodes();
        sampler
            .minority
            .truncate(self.node_count.saturating_sub(1) as usize / 2);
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

impl fmt::Debug for FaultMix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut mix = f.debug_struct("FaultMix");
        mix.field("node_count", &self.node_count)
            .field("duration", &self.duration);
        mix.finish_non_exhaustive()
    }
}

/// Draws faults for one [`Schedule`].
#[derive(Debug)]
pub struct FaultSampler {
    rng: SeededRng,
    node_count: u32,
    /// Those that may lose what was durable.
    minority: Vec<NodeId>,
}

impl FaultSampler {
    /// Any node.
    pub fn node(&mut self) -> NodeId {
        NodeId(self.rng.random_below(u64::from(self.node_count)) as u32)
    }

    /// A node out of a minority that is the same for the whole schedule: for faults that destroy
    /// what was durable, which no protocol survives on a majority. Any node, if there are but two.
    pub fn minority_node(&mut self) -> NodeId {
        match self.rng.random_below(self.minority.len() as u64) {
            _ if self.minority.is_empty() => self.node(),
            index => self.minority[index as usize],
        }
    }

    /// Some nodes, at least one and not all, if there are two or more.
    pub fn partition_side(&mut self) -> BTreeSet<NodeId> {
        let count = 1 + self
            .rng
            .random_below(u64::from(self.node_count.saturating_sub(1)));
        self.shuffled_nodes()
            .into_iter()
            .take(count as usize)
            .collect()
    }

    /// A time in this range.
    pub fn duration(&mut self, range: Range<Duration>) -> Duration {
        self.rng.duration_in(&range)
    }

    /// A whole number in this range.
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

    /// A fault with its time. How long it lasts is drawn by its order of magnitude, so that what is
    /// shorter than a time-out, and what is longer, both come up.
    fn schedule_fault(
        &mut self,
        horizon: Duration,
        others: &[ScheduledFault],
        generator: &FaultGenerator,
    ) -> ScheduledFault {
        let max_secs = (horizon / 3).max(MIN_FAULT_DURATION).as_secs_f64();
        let min_secs = (horizon / 3_000).max(MIN_FAULT_DURATION).as_secs_f64();
        let duration = min_secs * (max_secs / min_secs).powf(self.rng.random_fraction());
        let duration = Duration::from_millis((duration * 1e3) as u64).max(MIN_FAULT_DURATION);
        let latest_start = horizon.saturating_sub(duration);
        let other = self.rng.random_below(2 * others.len() as u64);
        let start_range = match others.get(other as usize) {
            Some(other) => other.at..other.at + other.duration,
            None => Duration::ZERO..latest_start,
        };
        let at = self.rng.duration_in(&start_range).min(latest_start);
        ScheduledFault {
            // Whole milliseconds are easier to read, and as good.
            at: Duration::from_millis(at.as_millis() as u64),
            duration,
            fault: generator(self),
        }
    }
}
