//! The set of measurements to run, and their durations.

use std::time::Duration;

use crate::false_positives::{self, FalsePositives, FaultScenario};
use crate::jobs::{Job, run_parallel};
use crate::link::LinkKind;
use crate::scaling::{self, ScalingResult};
use crate::systems::{Foca, Greenroom, MembershipProtocol};

/// The measurements to run.
pub(crate) struct Plan {
    /// Cluster sizes, each with its number of runs.
    pub(crate) sizes: Vec<(u32, u32)>,
    /// Fault scenarios, each with its link type and simulated minutes per run.
    pub(crate) scenarios: Vec<(FaultScenario, LinkKind, u64)>,
    /// Number of runs per fault scenario.
    pub(crate) runs: u32,
}

/// The results of a plan.
pub(crate) struct Results {
    pub(crate) scaling: Vec<ScalingResult>,
    pub(crate) false_positives: Vec<FalsePositives>,
}

/// The largest foca cluster. Initializing a foca node takes time quadratic in the cluster size.
const MAX_FOCA_NODES: u32 = 3_000;

/// The largest cluster that is also measured with datagrams.
const MAX_DATAGRAM_NODES: u32 = 1_000;

impl Plan {
    /// Returns the plan behind `docs/gossip.md`, which takes about 15 minutes on two cores.
    pub(crate) fn full() -> Self {
        use FaultScenario::{Delays, Healthy, InboundBlocked, Loss, OutboundBlocked, Pauses};
        use LinkKind::{Datagram, Stream};
        Self {
            // The largest runs concurrently with small ones, which barely affect its memory use.
            sizes: vec![
                (10_000, 1),
                (10, 25),
                (30, 25),
                (100, 25),
                (300, 15),
                (1_000, 5),
                (3_000, 1),
            ],
            scenarios: vec![
                (Healthy, Stream, 40),
                (Healthy, Datagram, 40),
                (Loss(0.1), Stream, 10),
                (Loss(0.1), Datagram, 5),
                (Loss(0.3), Stream, 5),
                (Loss(0.3), Datagram, 1),
                (Pauses(1), Stream, 10),
                (Pauses(4), Stream, 5),
                (Pauses(16), Stream, 2),
                (Pauses(64), Stream, 1),
                (Delays(1), Stream, 10),
                (Delays(4), Stream, 5),
                (Delays(16), Stream, 2),
                (Delays(64), Stream, 1),
                (OutboundBlocked, Stream, 5),
                (OutboundBlocked, Datagram, 5),
                (InboundBlocked, Stream, 5),
                (InboundBlocked, Datagram, 5),
            ],
            runs: 9,
        }
    }

    /// Returns a smoke-test plan that takes under a minute.
    pub(crate) fn quick() -> Self {
        let mut plan = Self::full();
        plan.sizes = vec![(300, 1), (30, 3)];
        for (_, _, minutes) in &mut plan.scenarios {
            *minutes = 0;
        }
        plan.runs = 1;
        plan
    }

    /// Runs all measurements.
    pub(crate) fn measure(&self) -> Results {
        let mut scaling_jobs = Vec::new();
        for (size, runs) in self.sizes.iter().copied() {
            for kind in [LinkKind::Stream, LinkKind::Datagram] {
                if kind == LinkKind::Stream || size <= MAX_DATAGRAM_NODES {
                    scaling_jobs.push(scaling_job::<Greenroom>(kind, size, runs));
                    if size <= MAX_FOCA_NODES {
                        scaling_jobs.push(scaling_job::<Foca>(kind, size, runs));
                    }
                }
            }
        }
        let false_positive_jobs = self.scenarios.iter().flat_map(|(scenario, kind, minutes)| {
            let duration = Duration::from_secs(minutes * 60);
            [false_positive_job::<Greenroom>, false_positive_job::<Foca>]
                .map(|job| job(*kind, *scenario, self.runs, duration))
        });
        Results {
            scaling: run_parallel(scaling_jobs),
            false_positives: run_parallel(false_positive_jobs.collect()),
        }
    }
}

fn scaling_job<S: MembershipProtocol>(kind: LinkKind, size: u32, runs: u32) -> Job<ScalingResult> {
    let name = format!("{}, {size} nodes, {kind}s, {runs} runs", S::NAME);
    (
        name,
        Box::new(move || scaling::measure::<S>(kind, size, runs)),
    )
}

fn false_positive_job<S: MembershipProtocol>(
    kind: LinkKind,
    scenario: FaultScenario,
    runs: u32,
    duration: Duration,
) -> Job<FalsePositives> {
    let name = format!(
        "{}, {scenario}, {kind}s, {runs} runs of {duration:?}",
        S::NAME
    );
    (
        name,
        Box::new(move || false_positives::measure::<S>(kind, scenario, runs, duration)),
    )
}
