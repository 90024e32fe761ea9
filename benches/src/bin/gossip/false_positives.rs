//! [`Mistakes`]: members that were up, and were taken for down.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use greenroom_sim::{Fault, NodeId, Schedule, ScheduledFault};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

use crate::cluster::{DETECTION_TIMEOUT, SimCluster};
use crate::link::LinkKind;
use crate::scaling::{medians, time_to_reach};
use crate::systems::MembershipProtocol;

/// What goes wrong in a cluster whose members are all up.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum FaultScenario {
    Healthy,
    /// This part of the messages is lost; over streams, each of them holds up all that follow.
    Loss(f64),
    /// So many members stop again and again, as without a processor: messages and timers wait.
    Pauses(u32),
    /// The messages of so many members wait again and again, in both directions, and their timers
    /// don't: what the paper on Lifeguard calls slow.
    Delays(u32),
    /// Nobody hears a member, which hears all.
    OutboundBlocked,
    /// A member hears nobody, and all hear it.
    InboundBlocked,
}

/// Who was taken for down.
#[derive(Debug, Clone)]
pub(crate) struct FalsePositives {
    pub(crate) system: &'static str,
    pub(crate) kind: LinkKind,
    pub(crate) scenario: FaultScenario,
    /// Lives of members without trouble of their own that were over for another one like them, and
    /// the hours of all these members.
    pub(crate) healthy: CountOverHours,
    /// The same, of members in trouble.
    pub(crate) degraded: CountOverHours,
    /// Seconds until half of the members know of a crash, or of the cut: the median of all runs.
    pub(crate) detection_secs: f64,
}

/// How often something was, in so many hours of members.
pub(crate) type CountOverHours = (usize, f64);

/// Members in each of these clusters, as in the paper on Lifeguard.
pub(crate) const MEMBERS: u32 = 128;

/// A slow member is slow for so long,
pub(crate) const SLOW_DURATION: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(15)];

/// and then well for so long.
pub(crate) const HEALTHY_DURATION: [Duration; 2] =
    [Duration::from_millis(100), Duration::from_secs(5)];

impl FaultScenario {
    /// How many members are in trouble of their own: the first ones.
    const fn degraded_members(self) -> u32 {
        match self {
            Self::Pauses(members) | Self::Delays(members) => members,
            _ => 0,
        }
    }

    /// What goes on as long as the cluster does, and ends by itself again and again.
    fn schedule(self, seed: u64, duration: Duration) -> Schedule {
        match self {
            Self::Pauses(members) => slow_member_schedule(members, seed, duration, Fault::Pause),
            Self::Delays(members) => slow_member_schedule(members, seed, duration, |node| {
                Fault::Partition([node].into())
            }),
            _ => Schedule::default(),
        }
    }

    /// What all are to notice, and of whom.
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

/// When the first members are slow.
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

/// What went wrong at the beginning has its consequences after that.
const WARM_UP: Duration = Duration::from_secs(20);

/// Lets clusters run for so long each, with a crash or a cut in each of them, and counts.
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
            Self::Healthy => f.write_str("healthy"),
            Self::Loss(fraction) => write!(f, "{:.0} % lost", fraction * 100.0),
            Self::Pauses(members) => write!(f, "{members} stop again and again"),
            Self::Delays(members) => write!(f, "messages of {members} wait again and again"),
            Self::OutboundBlocked => f.write_str("1 member that nobody hears"),
            Self::InboundBlocked => f.write_str("1 member that hears nobody"),
        }
    }
}
