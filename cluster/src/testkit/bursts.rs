//! The calls of a [`ClusterFault::Burst`], and the check that the cluster recovers from them.
//!
//! # Design
//!
//! Work takes no virtual time, so calls alone overload nothing. During a burst, the store of each
//! node therefore reads at a limited rate, and each call needs one read. That rate is low, because
//! the number of calls sets the CPU time of a burst.
//!
//! Other faults can overlap a burst and outlast it, so the recovery is checked when the cluster
//! settles.

use std::time::Duration;

use futures::FutureExt;
use futures::future::{join_all, try_join_all};
use greenroom_durable::{CommandError, EntityRuntime};
use tokio::time::sleep;

use super::fault::ClusterFault;
use super::nodes::Nodes;
use crate::cluster::Cluster;
use crate::monitor::LIMITED_READ_TIME;

/// The calls of one wave for each node of the cluster. They exceed the smallest window, so even the
/// shortest burst makes calls wait and sends probes.
const CALLS_PER_NODE: usize = 30;

/// The time between two waves, in which a node reads for a third of its calls.
const WAVE_INTERVAL: Duration = LIMITED_READ_TIME.saturating_mul(CALLS_PER_NODE as u32 / 3);

/// The number of waves after which the keys repeat. Each key takes an actor.
const DISTINCT_WAVES: usize = 3;

/// Short, so that a burst of a few seconds exceeds what can wait.
const BURST_TIMEOUT: Duration = Duration::from_secs(1);

/// The timeout of the calls that check the recovery: the default of a call.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(5);

/// The entities that the bursts of one process call.
struct Target {
    runtime: EntityRuntime,
    entity_type: &'static str,
}

impl Target {
    /// Returns `None` if `node` hosts no entities. Different nodes call different types.
    fn of(node: usize, cluster: &Cluster) -> Option<Self> {
        let runtime = cluster.started_entity_runtime()?;
        let types = runtime.hosted_entity_types();
        let entity_type = types[node.checked_rem(types.len())?];
        Some(Self {
            runtime,
            entity_type,
        })
    }
}

impl Nodes {
    /// Makes the calls of all bursts. Never returns.
    pub(super) async fn send_bursts(&self) {
        join_all((0..self.hosts().len()).map(|node| self.send_waves(node))).await;
    }

    async fn send_waves(&self, node: usize) {
        let host = self.host(node);
        for wave in (0..DISTINCT_WAVES).cycle() {
            let is_active = || self.active_faults().contains(&ClusterFault::Burst(node));
            let bursting = || host.application().filter(|_| is_active());
            let (cluster, _) = self.wait_for(bursting).await;

            let send = async {
                if let Some(target) = Target::of(node, &cluster) {
                    host.must_recover.set(true);
                    for call in self.wave(&target, wave, BURST_TIMEOUT) {
                        cluster.system().spawn_task(call.map(drop));
                    }
                }
                sleep(WAVE_INTERVAL).await;
            };
            self.world.run_on(&host.name, send).await;
        }
    }

    fn wave(
        &self,
        target: &Target,
        wave: usize,
        timeout: Duration,
    ) -> Vec<impl Future<Output = Result<(), CommandError>> + Send + use<>> {
        let len = CALLS_PER_NODE * self.hosts().len();
        let call = |key| target.runtime.burst_call(target.entity_type, key, timeout);
        (wave * len..(wave + 1) * len).map(call).collect()
    }

    /// Describes the nodes that have not recovered from their bursts yet. All else must have
    /// settled.
    pub(super) async fn unrecovered(&self) -> Vec<String> {
        let mut unrecovered = Vec::new();
        for (node, host) in self.hosts().iter().enumerate() {
            if host.must_recover.get() {
                let problems = self.recovery_problems(node).await;
                host.must_recover.set(!problems.is_empty());

                let describe = |problem| format!("on {}, {problem}", host.name);
                unrecovered.extend(problems.into_iter().map(describe));
            }
        }
        unrecovered
    }

    async fn recovery_problems(&self, node: usize) -> Vec<String> {
        let host = self.host(node);
        let application = host.application();
        let Some(target) = application.and_then(|(cluster, _)| Target::of(node, &cluster)) else {
            return Vec::new();
        };

        let remains = target.runtime.burst_remains();
        if !remains.is_empty() {
            return remains;
        }

        let calls = try_join_all(self.wave(&target, 0, RECOVERY_TIMEOUT));
        match self.world.run_on(&host.name, calls).await {
            Some(Ok(_)) | None => Vec::new(),
            Some(Err(error @ CommandError::Overloaded { .. })) => {
                panic!("{} still refuses calls after a burst: {error}", host.name)
            }
            // A shard can be moving, and wait for a slow handler.
            Some(Err(error)) => vec![format!("a call fails after a burst: {error}")],
        }
    }
}
