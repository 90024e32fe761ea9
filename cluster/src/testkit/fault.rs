//! [`ClusterFault`]: the faults of a simulation.

use std::fmt;
use std::time::Duration;

use greenroom_sim::{FaultMix, FaultSampler};

use super::nodes::Deployment;

/// A fault that lasts until it is [healed](super::SimulatedCluster::heal). Nodes are numbered from
/// 0. Any faults can overlap.
///
/// ```
/// use greenroom::testkit::ClusterFault;
///
/// assert_eq!(ClusterFault::Crash(2).to_string(), "n2 crashes");
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClusterFault {
    /// The node is killed, and loses the writes that its disk has not synced. It restarts when the
    /// fault is healed.
    Crash(usize),
    /// The node shuts down gracefully. It restarts when it has exited and the fault is healed.
    Stop(usize),
    /// The node restarts gracefully with its Raft timeouts and its shard lease multiplied by this
    /// factor, and again with its own when the fault is healed.
    LongerTimeouts(usize, u32),
    /// These nodes restart gracefully with the [next release](super::Simulation::next_release), and
    /// are rolled back when the fault is healed.
    Upgrade(Vec<usize>),
    /// The node is paused, as by SIGSTOP. Its clocks keep running.
    Pause(usize),
    /// These nodes and the others cannot reach each other.
    Partition(Vec<usize>),
    /// These two nodes cannot reach each other, but both reach the others.
    PartialPartition(usize, usize),
    /// Nothing that the first node sends reaches the second.
    OneWayPartition(usize, usize),
    /// The connections between these two nodes are reset once, at the start of the fault.
    ConnectionReset(usize, usize),
    /// Traffic to and from the node takes up to this much longer.
    Delay(usize, Duration),
    /// Every other attempt of the node to call a durable entity, or to deliver messages or timers
    /// to one, is held back, starting with the first. The sender learns at once that the outcome is
    /// unknown, and retries. The attempt arrives this much later, even if the fault is healed or
    /// the node crashes meanwhile.
    ///
    /// See `docs/cluster/simulation.md#late-requests`.
    LateAttempts(usize, Duration),
    /// Each write that the node starts takes this much longer, even if the fault is healed
    /// meanwhile. After 10 s without progress, a replica gives up on its disk, and the node exits
    /// and restarts as with a [`FullDisk`](Self::FullDisk).
    SlowDisk(usize, Duration),
    /// Each write of the node fails. That is a fatal error, after which the node exits, and is
    /// restarted a second later.
    FullDisk(usize),
    /// The node's calls to the store of its durable entities and sagas fail after 5 s, as if it
    /// had lost the connection to a database. It still reaches the other nodes.
    StoreUnreachable(usize),
    /// The node calls durable entities three times as fast as the cluster can answer, while the
    /// store of each node does only 100 reads per second. The calls change nothing, and run no code
    /// of the application.
    ///
    /// See `docs/cluster/simulation.md#bursts`.
    Burst(usize),
    /// The node's wall clock steps forward by this much, and back when the fault is healed.
    ClockAhead(usize, Duration),
    /// The node's wall clock steps back by this much, and forward when the fault is healed.
    ClockBehind(usize, Duration),
    /// Each call to the [service](super::ExternalService) of this name takes this much longer,
    /// half of it before the request is executed.
    ServiceSlow(&'static str, Duration),
    /// The service refuses all calls.
    ServiceDown(&'static str),
    /// The service rejects the credentials of all calls, before it looks at anything else.
    ServiceUnauthorized(&'static str),
    /// The service executes the calls, but its replies are lost.
    ServiceLosesReplies(&'static str),
    /// Every other call to the service times out, starting with the first. Its request arrives this
    /// long after the timeout, even if the fault is healed.
    ///
    /// See `docs/cluster/simulation.md#late-requests`.
    ServiceLateRequests(&'static str, Duration),
}

impl ClusterFault {
    /// Returns a few faults of every kind.
    pub(super) fn mix(deployment: &Deployment, within: Duration) -> FaultMix<Self> {
        fn node(sampler: &mut FaultSampler) -> usize {
            sampler.node().index()
        }

        fn up_to(millis: i32, sampler: &mut FaultSampler) -> Duration {
            Duration::from_millis(sampler.integer(1..millis).unsigned_abs().into())
        }

        /// Returns up to 32 s, and less than 4 s in two of three cases.
        fn lateness(sampler: &mut FaultSampler) -> Duration {
            up_to(1_000 << sampler.integer(0..6), sampler)
        }

        let nodes = u32::try_from(deployment.node_count).unwrap_or(u32::MAX);
        // Selects two different nodes for `fault`.
        let between = move |fault: fn(usize, usize) -> Self| {
            move |sampler: &mut FaultSampler| {
                let first = node(sampler);
                let step = sampler.integer(1..nodes.cast_signed());
                fault(first, (first + step as usize) % nodes as usize)
            }
        };

        // A single node has no links, so their faults get a weight of 0.
        let links = u32::from(nodes > 1);
        let mut mix = FaultMix::new(nodes, within)
            .with(3, |sampler| Self::Crash(node(sampler)))
            .with(1, |sampler| Self::Stop(node(sampler)))
            .with(1, |sampler| {
                Self::LongerTimeouts(node(sampler), sampler.integer(2..5).unsigned_abs())
            })
            .with(2, |sampler| Self::Pause(node(sampler)))
            .with(2 * links, |sampler| {
                let side = sampler.partition_side().into_iter();
                Self::Partition(side.map(|node| node.index()).collect())
            })
            .with(links, between(Self::PartialPartition))
            .with(links, between(Self::OneWayPartition))
            .with(2 * links, between(Self::ConnectionReset))
            .with(links, |sampler| {
                Self::Delay(node(sampler), up_to(500, sampler))
            })
            .with(1, |sampler| {
                Self::SlowDisk(node(sampler), up_to(1_000, sampler))
            })
            .with(1, |sampler| Self::FullDisk(node(sampler)))
            .with(1, |sampler| Self::StoreUnreachable(node(sampler)))
            .with(1, |sampler| {
                Self::ClockAhead(node(sampler), up_to(10_000, sampler))
            })
            .with(1, |sampler| {
                Self::ClockBehind(node(sampler), up_to(10_000, sampler))
            });

        if deployment.next_release.is_some() {
            mix = mix.with(2, |sampler| Self::Upgrade((0..=node(sampler)).collect()));
        }

        for name in deployment.services.iter().map(|service| service.name()) {
            mix = mix
                .with(1, move |sampler| {
                    Self::ServiceSlow(name, up_to(5_000, sampler))
                })
                .with(1, move |_| Self::ServiceDown(name))
                .with(1, move |_| Self::ServiceUnauthorized(name))
                .with(2, move |_| Self::ServiceLosesReplies(name));
        }

        for name in deployment.services.iter().map(|service| service.name()) {
            mix = mix.with(2, move |sampler| {
                Self::ServiceLateRequests(name, lateness(sampler))
            });
        }

        // Many of these are too short to meet an attempt.
        mix = mix.with(4, |sampler| {
            Self::LateAttempts(node(sampler), lateness(sampler))
        });

        mix.with(1, |sampler| Self::Burst(node(sampler)))
    }

    pub(super) fn nodes(&self) -> Vec<usize> {
        match self {
            Self::Crash(node)
            | Self::Stop(node)
            | Self::LongerTimeouts(node, _)
            | Self::Pause(node)
            | Self::StoreUnreachable(node)
            | Self::Burst(node)
            | Self::Delay(node, _)
            | Self::LateAttempts(node, _)
            | Self::SlowDisk(node, _)
            | Self::FullDisk(node)
            | Self::ClockAhead(node, _)
            | Self::ClockBehind(node, _) => vec![*node],
            Self::Partition(nodes) | Self::Upgrade(nodes) => nodes.clone(),
            Self::PartialPartition(a, b)
            | Self::OneWayPartition(a, b)
            | Self::ConnectionReset(a, b) => vec![*a, *b],
            Self::ServiceSlow(..)
            | Self::ServiceDown(_)
            | Self::ServiceUnauthorized(_)
            | Self::ServiceLosesReplies(_)
            | Self::ServiceLateRequests(..) => vec![],
        }
    }

    pub(super) const fn service(&self) -> Option<&'static str> {
        match *self {
            Self::ServiceSlow(name, _)
            | Self::ServiceDown(name)
            | Self::ServiceUnauthorized(name)
            | Self::ServiceLosesReplies(name)
            | Self::ServiceLateRequests(name, _) => Some(name),
            _ => None,
        }
    }

    pub(super) fn blocks(&self, from: usize, to: usize) -> bool {
        match self {
            Self::Partition(side) => side.contains(&from) != side.contains(&to),
            Self::PartialPartition(a, b) => [(from, to), (to, from)].contains(&(*a, *b)),
            Self::OneWayPartition(a, b) => (*a, *b) == (from, to),
            _ => false,
        }
    }

    /// Returns the nodes that restart gracefully at the start and the end of the fault.
    pub(super) fn restarted_nodes(&self) -> Vec<usize> {
        match self {
            Self::LongerTimeouts(..) | Self::Upgrade(_) => self.nodes(),
            _ => vec![],
        }
    }

    pub(super) fn keeps_down(&self, node: usize) -> bool {
        matches!(*self, Self::Crash(target) | Self::Stop(target) if target == node)
    }
}

impl fmt::Display for ClusterFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = |nodes: &[usize]| {
            let names: Vec<_> = nodes.iter().map(|node| format!("n{node}")).collect();
            names.join(", ")
        };

        match self {
            Self::Crash(node) => write!(f, "n{node} crashes"),
            Self::Stop(node) => write!(f, "n{node} stops gracefully"),
            Self::LongerTimeouts(node, by) => write!(f, "n{node} has {by} times its timeouts"),
            Self::StoreUnreachable(node) => write!(f, "n{node} cannot reach its entity store"),
            Self::Burst(node) => write!(f, "n{node} makes a burst of calls"),
            Self::Pause(node) => write!(f, "n{node} is paused"),
            Self::Upgrade(nodes) => write!(f, "upgrade of {}", names(nodes)),
            Self::Partition(side) => write!(f, "partition between {} and the rest", names(side)),
            Self::PartialPartition(a, b) => write!(f, "partition between n{a} and n{b}"),
            Self::OneWayPartition(a, b) => write!(f, "one-way partition from n{a} to n{b}"),
            Self::ConnectionReset(a, b) => write!(f, "connection reset between n{a} and n{b}"),
            Self::Delay(node, by) => write!(f, "traffic of n{node} is delayed by up to {by:?}"),
            Self::LateAttempts(node, by) => write!(f, "attempts of n{node} arrive {by:?} late"),
            Self::SlowDisk(node, by) => write!(f, "writes of n{node} take {by:?} longer"),
            Self::FullDisk(node) => write!(f, "the disk of n{node} is full"),
            Self::ClockAhead(node, by) => write!(f, "the clock of n{node} is {by:?} ahead"),
            Self::ClockBehind(node, by) => write!(f, "the clock of n{node} is {by:?} behind"),
            Self::ServiceSlow(name, by) => write!(f, "calls to {name} take {by:?} longer"),
            Self::ServiceDown(name) => write!(f, "{name} is down"),
            Self::ServiceUnauthorized(name) => write!(f, "{name} rejects all credentials"),
            Self::ServiceLosesReplies(name) => write!(f, "{name} loses its replies"),
            Self::ServiceLateRequests(name, by) => write!(f, "calls to {name} arrive {by:?} late"),
        }
    }
}
