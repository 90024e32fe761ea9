//! Deploys releases whose setup returns no handles, and observes the verdict of their nodes.

use std::time::Duration;

use futures::FutureExt;
use greenroom::prelude::*;
use greenroom::testkit::{SimulatedCluster, Simulation};
use tokio::time::sleep;

pub(super) const SECOND: Duration = Duration::from_secs(1);
pub(super) const HOUR: Duration = Duration::from_secs(3_600);

pub(super) type Sim = SimulatedCluster<()>;

pub(super) fn simulation(
    nodes: usize,
    setup: impl AsyncFn(Cluster) -> ActorResult + 'static,
) -> Simulation<()> {
    let simulation = Simulation::new(nodes, setup).repeat_every(0);
    simulation.configure(|_, builder| builder.toml("sharding.shard_count = 6"))
}

/// Restarts only the first node with `setup`.
pub(super) fn begin(sim: &Sim, setup: impl AsyncFn(Cluster) -> ActorResult + 'static) {
    assert_eq!(sim.rolling_restart(setup).now_or_never(), None);
}

/// Checks that `cluster` is never ready, and comes to give all the `expected` reasons.
pub(super) async fn assert_stranded(cluster: &Cluster, expected: &[&str]) {
    let mut reasons = String::new();
    for _ in 0..400 {
        reasons = cluster
            .readiness()
            .await
            .expect_err("it is not ready")
            .to_string();

        if expected.iter().all(|part| reasons.contains(part)) {
            return;
        }

        sleep(SECOND / 20).await;
    }

    panic!("expected {expected:?} in: {reasons}");
}
