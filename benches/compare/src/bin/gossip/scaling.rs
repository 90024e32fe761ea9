//! Measures how traffic, dissemination time and failure detection scale with cluster size.

use std::time::Duration;

use ::greenroom::sim::{Fault, NodeId};
use greenroom_benches::rss;

use crate::cluster::{GOSSIP_INTERVAL, SimCluster, Traffic};
use crate::link::LinkKind;
use crate::systems::{MembershipProtocol, Observation};

/// The results for one cluster size, as medians over all runs.
#[derive(Debug, Clone)]
pub(crate) struct ScalingResult {
    pub(crate) system: &'static str,
    pub(crate) kind: LinkKind,
    pub(crate) size: u32,
    pub(crate) runs: u32,
    /// Traffic sent per node per second in an idle cluster.
    pub(crate) idle_traffic: Traffic,
    /// Additional traffic sent per node for one broadcast.
    pub(crate) broadcast_traffic: Traffic,
    /// Gossip rounds until a broadcast reaches half of the nodes and all nodes. Infinite if it
    /// never does.
    pub(crate) dissemination_rounds: [f64; 2],
    /// Seconds from a crash until the first node and all nodes declare the member down. Infinite if
    /// they never do.
    pub(crate) detection_secs: [f64; 2],
    /// Resident memory of the first run's cluster after startup, in bytes. Accurate only for the
    /// largest size, because concurrent jobs share the process.
    pub(crate) memory: u64,
}

/// Time after which a broadcast generates no more traffic.
const SETTLE_TIME: Duration = Duration::from_secs(5);

pub(crate) const BROADCASTS_PER_RUN: u32 = 3;

/// Measures `runs` clusters of `size` nodes.
pub(crate) fn measure<S: MembershipProtocol>(
    kind: LinkKind,
    size: u32,
    runs: u32,
) -> ScalingResult {
    let before = rss::bytes().unwrap_or(0);
    let (mut idle, mut broadcast, mut dissemination, mut detection) =
        (vec![], vec![], vec![], vec![]);
    let mut memory = 0;
    for seed in 0..runs {
        let mut cluster = SimCluster::<S>::new(seed.into(), size, kind, 0.0);
        if seed == 0 {
            memory = rss::bytes().unwrap_or(0).saturating_sub(before);
        }
        // Let the startup traffic die down.
        cluster.run(SETTLE_TIME);
        let baseline = cluster.measure_traffic(SETTLE_TIME);
        idle.push(baseline.map(|sent| sent / SETTLE_TIME.as_secs_f64()));
        for number in 0..BROADCASTS_PER_RUN {
            let (traffic, times) = measure_broadcast(&mut cluster, number);
            broadcast.push([traffic[0] - baseline[0], traffic[1] - baseline[1]]);
            dissemination.push(times);
        }
        let (victim, others) = (NodeId(0), size - 1);
        let times = cluster.fail_and_detect(victim, Fault::Removal(victim), others);
        detection.push([time_to_reach(&times, 1), time_to_reach(&times, others)]);
    }
    ScalingResult {
        system: S::NAME,
        kind,
        size,
        runs,
        idle_traffic: medians(&idle),
        broadcast_traffic: medians(&broadcast),
        dissemination_rounds: medians(&dissemination),
        detection_secs: medians(&detection),
        memory,
    }
}

/// Sends one broadcast. Returns the traffic and the rounds until it reached half and all nodes.
fn measure_broadcast<S: MembershipProtocol>(
    cluster: &mut SimCluster<S>,
    number: u32,
) -> (Traffic, [f64; 2]) {
    let (started, before) = (cluster.world.now(), cluster.observations.len());
    cluster.broadcast(NodeId(number + 1), number);
    let traffic = cluster.measure_traffic(SETTLE_TIME);
    let receipts = cluster.observations[before..]
        .iter()
        .filter(|(.., observation)| matches!(observation, Observation::BroadcastReceived));
    let times: Vec<f64> = receipts
        .map(|(at, ..)| (*at - started).as_secs_f64() / GOSSIP_INTERVAL.as_secs_f64())
        .collect();
    (
        traffic,
        [
            time_to_reach(&times, cluster.size / 2),
            time_to_reach(&times, cluster.size - 1),
        ],
    )
}

/// Returns the `count`-th of the sorted `times`, or infinity if there are fewer.
pub(crate) fn time_to_reach(times: &[f64], count: u32) -> f64 {
    let time = times.get(count as usize - 1);
    time.copied().unwrap_or(f64::INFINITY)
}

/// Returns the median of each column.
pub(crate) fn medians<const N: usize>(rows: &[[f64; N]]) -> [f64; N] {
    std::array::from_fn(|column| {
        let mut values: Vec<f64> = rows.iter().map(|row| row[column]).collect();
        values.sort_by(f64::total_cmp);
        values[values.len() / 2]
    })
}
