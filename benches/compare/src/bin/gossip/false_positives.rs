//! Measures failure detector false positives: live members that are declared down.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use ::greenroom::sim::{Fault, NodeId, Schedule, ScheduledFault};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

use crate::cluster::{DETECTION_TIMEOUT, SimCluster};
use crate::link::LinkKind;
use crate::scaling::{medians, time_to_reach};
use crate::systems::MembershipProtocol;

/// A fault in a cluster whose members are all alive.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum FaultScenario {
    Healthy,
    /// Loss of this fraction of packets. On a stream, each loss delays all later messages.
    Loss(f64),
    /// Repeated process pauses on this many members, which delay both messages and timers.
    Pauses(u32),
    /// Repeated delays of all messages to and from this many members, whose timers keep running.
    /// The Lifeguard paper calls such members slow.
    Delays(u32),
    /// A one-way partition in which one member can receive but not send.
    OutboundBlocked,
    /// A one-way partition in which one member can send but not receive.
    InboundBlocked,
}

/// The results of one implementation in one fault scenario.
#[derive(Debug, Clone)]
pub(crate) struct FalsePositives {
    pub(crate) system: &'static str,
    pub(crate) kind: LinkKind,
    pub(crate) scenario: FaultScenario,
    /// The number of healthy member generations that another healthy member declared down, and the
    /// member-hours observed.
    pub(crate) healthy: CountOverHours,
    /// The same for degraded (paused or delayed) members.
    pub(crate) degraded: CountOverHours,
    /// Median time in seconds until half of the members detect the crash or partition.
    pub(crate) detection_secs: f64,
}

/// An event count and the member-hours over which it was observed.
pub(crate) type CountOverHours = (usize, f64);

/// The cluster size, as in the Lifeguard paper.
pub(crate) const MEMBERS: u32 = 128;

/// Minimum and maximum length of a degraded member's slow period.
pub(crate) const SLOW_DURATION: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(15)];

/// Minimum and maximum time between slow periods.
pub(crate) const HEALTHY_DURATION: [Duration; 2] =
    [Duration::from_millis(100), Duration::from_secs(5)];

impl FaultScenario {
    /// Returns the number of degraded members. They have the lowest node ids.
    const fn degraded_members(self) -> u32 {
        match self {
            Self::Pauses(members) | Self::Delays(members) => members,
            _ => 0,
        }
    }

    /// Returns the scenario's recurring, temporary faults for a run of `duration`.
    fn schedule(self, seed: u64, duration: Duration) -> Schedule {
        match self {
            Self::Pauses(members) => slow_member_schedule(members, seed, duration, Fault::Pause),
            Self::Delays(members) => slow_member_schedule(members, seed, duration, |node| {
                Fault::Partition([node].into())
            }),
            _ => Schedule::default(),
        }
    }

    /// Returns the member that really fails, and the fault that the others must detect.
    fn failure(self) -> (NodeId, Fault) {
        let last = NodeId(MEMBERS - 1);
        let fault = match self {
            Self::OutboundBlocked => Fault::OneWay([last].into()),
            Self::InboundBlocked => Fault::OneWay((0..last.0).map(NodeId).collect()),
            _ => Fault::Removal(last),
        };
        (last, fault)
    }
}

/// Schedules random slow periods for the first `members` nodes.
fn slow_member_schedule(
    members: u32,
    seed: u64,
    duration: Duration,
    fault: impl Fn(NodeId) -> Fault,
) -> Schedule {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut sample = |[min, max]: [Duration; 2]| {
        let fraction = f64::from(rng.next_u32()) / f64::from(u32::MAX);
        min + (max - min).mul_f64(fraction)
    };
    let mut faults = Vec::new();
    for node in (0..members).map(NodeId) {
        let mut at = sample(HEALTHY_DURATION);
        while at < duration {
            let (length, fault) = (sample(SLOW_DURATION), fault(node));
            faults.push(ScheduledFault {
                at,
                duration: length,
                fault,
            });
            at += length + sample(HEALTHY_DURATION);
        }
    }
    faults.into_iter().collect()
}

/// Time for the faults to take effect before counting starts.
const WARM_UP: Duration = Duration::from_secs(20);

/// Counts false positives over `runs` clusters. Each has one real crash or partition, and then runs
/// for `duration`.
pub(crate) fn measure<S: MembershipProtocol>(
    kind: LinkKind,
    scenario: FaultScenario,
    runs: u32,
    duration: Duration,
) -> FalsePositives {
    let loss = match scenario {
        FaultScenario::Loss(loss) => loss,
        _ => 0.0,
    };
    let is_degraded = |node: NodeId| node.0 < scenario.degraded_members();
    let (mut false_positives, mut hours, mut detection) = ([0; 2], 0.0, Vec::new());
    for seed in (0..runs).map(u64::from) {
        let mut cluster = SimCluster::<S>::new(seed, MEMBERS, kind, loss);
        cluster
            .world
            .apply_schedule(&scenario.schedule(seed, WARM_UP + DETECTION_TIMEOUT + duration));
        cluster.run(WARM_UP);
        cluster.observations.clear();
        let started = cluster.world.now();
        let (victim, fault) = scenario.failure();
        let times = cluster.fail_and_detect(victim, fault, MEMBERS / 2);
        detection.push([time_to_reach(&times, MEMBERS / 2)]);
        cluster.run(duration);
        hours += (cluster.world.now() - started).as_secs_f64() / 3_600.0;

        let observations = cluster
            .observations
            .iter()
            .filter(|(_, observer, _)| !is_degraded(*observer) && *observer != victim);
        let declared_down: BTreeSet<_> = observations
            .flat_map(|(.., observation)| observation.down_members())
            .collect();
        for (node, _) in declared_down.iter().filter(|(node, _)| *node != victim) {
            false_positives[usize::from(is_degraded(*node))] += 1;
        }
    }
    let healthy = MEMBERS - scenario.degraded_members() - 1;
    FalsePositives {
        system: S::NAME,
        kind,
        scenario,
        healthy: (false_positives[0], hours * f64::from(healthy)),
        degraded: (
            false_positives[1],
            hours * f64::from(scenario.degraded_members()),
        ),
        detection_secs: medians(&detection)[0],
    }
}

impl fmt::Display for FaultScenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Healthy => f.write_str("no faults"),
            Self::Loss(fraction) => write!(f, "{:.0}% packet loss", fraction * 100.0),
            Self::Pauses(members) => write!(f, "process pauses on {members}"),
            Self::Delays(members) => write!(f, "message delays on {members}"),
            Self::OutboundBlocked => f.write_str("1 member cannot send"),
            Self::InboundBlocked => f.write_str("1 member cannot receive"),
        }
    }
}
