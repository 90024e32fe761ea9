//! [`SimulatedCluster`]: the handle through which a test uses the nodes and injects faults.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::fmt::{self, Display};
use std::marker::PhantomData;
use std::rc::Rc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use greenroom_protocols::journal::MemoryDisk;
use greenroom_sim::{FaultMix, ScheduledFault};
use tokio::time::{Instant, sleep, timeout};

use super::fault::ClusterFault;
use super::nodes::{Nodes, Setup};
use crate::cluster::Cluster;

/// How long [`SimulatedCluster::retry`] waits between two nodes.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The time between two readiness probes of a rolling restart.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

/// The nodes of one run of a [`Simulation`](super::Simulation). `T` is what the setup function
/// returns on each node. The nodes are numbered from 0, and are named `n0`, `n1` and so on.
///
/// The guide `docs/cluster/simulation.md` has examples.
pub struct SimulatedCluster<T> {
    pub(super) run: Rc<Run>,
    pub(super) handles: PhantomData<T>,
}

/// The state of one run that does not depend on the application.
pub(super) struct Run {
    pub(super) seed: u64,
    pub(super) nodes: Nodes,
    pub(super) settle_timeout: Duration,
    pub(super) attempt_timeout: Duration,
    pub(super) random_faults: Rc<RandomFaults>,
    /// The node that [`SimulatedCluster::retry`] tries next.
    pub(super) next_node: Cell<usize>,
}

/// The faults that a run draws from its seed, numbered in that order.
#[derive(Default)]
pub(super) struct RandomFaults {
    /// The numbers of the faults to inject, while a failure is shrunk. `None` means all.
    pub(super) only: Option<Vec<usize>>,
    /// The times are from the start of the run.
    pub(super) drawn: RefCell<Vec<ScheduledFault<ClusterFault>>>,
    schedules: Cell<u64>,
}

impl RandomFaults {
    pub(super) fn only(numbers: Option<&[usize]>) -> Self {
        Self {
            only: numbers.map(<[usize]>::to_vec),
            ..Self::default()
        }
    }
}

pub(super) fn erase<T: 'static, E: Display>(
    setup: impl AsyncFn(Cluster) -> Result<T, E> + 'static,
) -> Setup {
    let setup = Rc::new(setup);
    Rc::new(move |cluster| {
        let setup = Rc::clone(&setup);
        let run = async move {
            match setup(cluster).await {
                Ok(handles) => Ok(Rc::new(handles) as Rc<dyn Any>),
                Err(error) => Err(format!("the setup function failed: {error:#}")),
            }
        };
        run.boxed_local()
    })
}

impl<T: 'static> SimulatedCluster<T> {
    /// Returns the seed of this run.
    #[must_use]
    pub fn seed(&self) -> u64 {
        self.run.seed
    }

    /// Returns how often the nodes have written to their connections in this run. One write can
    /// carry several messages.
    #[must_use]
    pub fn network_writes(&self) -> u64 {
        self.run.nodes.trace.send_count()
    }

    /// Returns the handles of `node`. If it is down, waits until it has restarted. The handles work
    /// until the node crashes or stops, so get them again after that.
    ///
    /// # Panics
    ///
    /// Panics if there is no such node.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn node(&self, node: usize) -> Rc<T> {
        let (_, handles) = self.run.application(node).await;
        downcast(handles)
    }

    /// Like [`node`](Self::node), but returns the node's [`Cluster`].
    ///
    /// # Panics
    ///
    /// Panics if there is no such node.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn cluster(&self, node: usize) -> Cluster {
        let (cluster, _) = self.run.application(node).await;
        cluster
    }

    /// Runs `request` on `node`, as a request handler would run: it is paused and killed with the
    /// node. Returns `None` if the node is down, or goes down first.
    ///
    /// # Panics
    ///
    /// Panics if there is no such node.
    ///
    /// # Cancel safety
    ///
    /// As cancel safe as `request`.
    pub async fn call<R>(&self, node: usize, request: impl AsyncFnOnce(&T) -> R) -> Option<R> {
        let world = &self.run.nodes.world;
        let host = self.run.nodes.host(node);
        let (_, handles) = host.application()?;
        let handles = downcast(handles);
        world.run_on(&host.name, request(&handles)).await
    }

    /// [Calls](Self::call) the nodes in turn until `request` succeeds, like a client behind a load
    /// balancer. An attempt is cancelled after its
    /// [timeout](super::Simulation::attempt_timeout), and the next one starts 100 ms later.
    ///
    /// A failed attempt may have had its effect, so `request` must be idempotent.
    ///
    /// # Cancel safety
    ///
    /// As cancel safe as `request`.
    pub async fn retry<R, E: Display>(&self, request: impl AsyncFn(&T) -> Result<R, E>) -> R {
        let nodes = &self.run.nodes;
        let limit = self.run.attempt_timeout;

        // Concurrent requests must not make one of them skip a node forever.
        let mut node = self.run.next_node.get();
        self.run.next_node.set(node + 1);

        loop {
            node %= nodes.hosts().len();
            let error = match timeout(limit, self.call(node, &request)).await {
                Ok(Some(Ok(response))) => return response,
                Ok(Some(Err(error))) => format!("{error:#}"),
                Ok(None) => "the node is down".to_owned(),
                Err(_) => format!("no response within {limit:?}; see `attempt_timeout`"),
            };

            let event = format!("request to n{node} fails: {error}");
            nodes.trace.record("client", event);
            sleep(RETRY_DELAY).await;
            node += 1;
        }
    }

    /// Starts `fault`. It lasts until it is [healed](Self::heal), or the test ends.
    ///
    /// # Panics
    ///
    /// Panics if the fault names an unknown node or service, or is an upgrade without a release.
    pub fn inject(&self, fault: ClusterFault) {
        self.run.inject(fault);
    }

    /// Ends `fault`, if it is active. A fault that was injected twice must be healed twice.
    pub fn heal(&self, fault: &ClusterFault) {
        self.run.nodes.heal(fault);
    }

    /// Injects `fault`, and heals it after `duration`.
    ///
    /// # Panics
    ///
    /// Same as [`inject`](Self::inject).
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves the fault active.
    pub async fn inject_for(&self, fault: ClusterFault, duration: Duration) {
        self.run.inject_for(fault, duration).await;
    }

    /// Injects about 12 faults, drawn from the seed, within the next `duration`. They are of all
    /// kinds, often overlap, and each lasts up to a third of `duration`. Returns after `duration`,
    /// when all are healed. Run it concurrently with the requests of the test.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves the current faults active.
    pub async fn inject_random_faults(&self, duration: Duration) {
        let mix = ClusterFault::mix(&self.run.nodes.deployment, duration);
        self.run.inject_mix(&mix).await;
    }

    /// Deploys a release whose setup function is `setup`. It stops one node after the other
    /// gracefully, restarts it with `setup`, and waits until it is [ready](Cluster::readiness).
    ///
    /// # Panics
    ///
    /// Panics with the reason if the release still strands stored data after the
    /// [timeout](super::Simulation::settle_timeout).
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves the remaining nodes on their release.
    pub async fn rolling_restart<E: Display>(
        &self,
        setup: impl AsyncFn(Cluster) -> Result<T, E> + 'static,
    ) {
        self.run.rolling_restart(erase(setup)).await;
    }

    /// Lets `duration` pass at almost no cost, for a timer or a deadline that is days away.
    ///
    /// All nodes are paused for that long. Whatever expires meanwhile fires at the end, including
    /// leases and the timeouts of calls in flight, and a periodic timer fires once.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future resumes the nodes.
    pub async fn fast_forward(&self, duration: Duration) {
        self.run.nodes.fast_forward(duration).await;
    }

    /// Heals all faults, and waits until the cluster has finished its work. It also runs before and
    /// after the test.
    ///
    /// See `docs/cluster/simulation.md#built-in-checks`.
    ///
    /// # Panics
    ///
    /// Panics with a list of what is unfinished after the
    /// [timeout](super::Simulation::settle_timeout).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it can be called again.
    pub async fn settle(&self) {
        self.run.settle().await;
    }
}

/// Direct control of the disks and faults of a [`SimulatedCluster`].
pub trait SimulatedClusterExt {
    /// Returns the disks of `node`: that of its replicas, and that of its local journals.
    ///
    /// # Panics
    ///
    /// Panics if there is no such node.
    #[must_use]
    fn disks(&self, node: usize) -> [MemoryDisk; 2];

    /// Like [`SimulatedCluster::inject_random_faults`], but draws the faults from `mix`.
    ///
    /// ```
    /// use std::time::Duration;
    /// use greenroom::unstable::sim::FaultMix;
    /// use greenroom::unstable::testkit::SimulatedClusterExt;
    /// use greenroom::testkit::{ClusterFault, SimulatedCluster};
    ///
    /// # async fn demo(sim: &SimulatedCluster<()>) {
    /// let crashes = FaultMix::new(3, Duration::from_secs(20))
    ///     .with(5, |sampler| ClusterFault::Crash(sampler.node().index()));
    /// sim.inject_mix(&crashes).await;
    /// # }
    /// ```
    ///
    /// # Panics
    ///
    /// Same as [`inject`](SimulatedCluster::inject).
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves the current faults active.
    fn inject_mix(&self, mix: &FaultMix<ClusterFault>) -> impl Future<Output = ()>;
}

#[doc(hidden)]
impl<T: 'static> SimulatedClusterExt for SimulatedCluster<T> {
    fn disks(&self, node: usize) -> [MemoryDisk; 2] {
        self.run.nodes.host(node).disks.clone()
    }

    async fn inject_mix(&self, mix: &FaultMix<ClusterFault>) {
        self.run.inject_mix(mix).await;
    }
}

fn downcast<T: 'static>(handles: Rc<dyn Any>) -> Rc<T> {
    let Ok(handles) = handles.downcast() else {
        panic!("all setup functions of a simulation return the same type");
    };
    handles
}

impl Run {
    pub(super) async fn settle(&self) {
        self.nodes.settle(self.settle_timeout).await;
    }

    async fn application(&self, node: usize) -> (Cluster, Rc<dyn Any>) {
        let host = self.nodes.host(node);
        self.nodes.wait_for(|| host.application()).await
    }

    fn inject(&self, fault: ClusterFault) {
        for node in fault.nodes() {
            // This panics if there is no such node.
            self.nodes.host(node);
        }

        if let Some(name) = fault.service() {
            let mut services = self.nodes.deployment.services.iter();
            assert!(
                services.any(|service| service.name() == name),
                "there is no service {name:?}; add it with `Simulation::service`"
            );
        }

        assert!(
            !matches!(fault, ClusterFault::Upgrade(_))
                || self.nodes.deployment.next_release.is_some(),
            "there is no release to upgrade to; add it with `Simulation::next_release`"
        );

        self.nodes.inject(fault);
    }

    async fn inject_for(&self, fault: ClusterFault, duration: Duration) {
        self.inject(fault.clone());
        sleep(duration).await;
        self.nodes.heal(&fault);
    }

    async fn inject_mix(&self, mix: &FaultMix<ClusterFault>) {
        let faults = &self.random_faults;
        let count = faults.schedules.get();
        faults.schedules.set(count + 1);

        // Each schedule of a run has its own seed. The count goes into the high bits, so that the
        // result is not the small seed of another run.
        let schedule = mix.sample(self.seed ^ count.reverse_bits());

        let mut enabled = Vec::new();
        for scheduled in &schedule {
            let mut drawn = faults.drawn.borrow_mut();
            let number = drawn.len();
            if faults
                .only
                .as_ref()
                .is_none_or(|only| only.contains(&number))
            {
                enabled.push(scheduled);
            }

            drawn.push(ScheduledFault {
                at: self.nodes.trace.elapsed() + scheduled.at,
                ..scheduled.clone()
            });
        }

        // The end does not depend on the faults, so that shrinking does not move what follows.
        let end = sleep(mix.duration());
        join_all(enabled.into_iter().map(async |scheduled| {
            sleep(scheduled.at).await;
            let fault = scheduled.fault.clone();
            self.inject_for(fault, scheduled.duration).await;
        }))
        .await;

        end.await;
    }

    async fn rolling_restart(&self, setup: Setup) {
        for (node, host) in self.nodes.hosts().iter().enumerate() {
            host.setup.replace(Rc::clone(&setup));
            self.inject(ClusterFault::Stop(node));
            self.nodes.heal(&ClusterFault::Stop(node));

            let started_at = Instant::now();
            loop {
                let (cluster, _) = self.application(node).await;
                if cluster.readiness().await.is_ok() {
                    break;
                }

                let stranded = cluster.0.release_check.findings().join("\n  ");
                assert!(
                    stranded.is_empty() || started_at.elapsed() < self.settle_timeout,
                    "the deployment stops at n{node}, which is not ready:\n  {stranded}"
                );

                sleep(PROBE_INTERVAL).await;
            }
        }
    }
}

impl<T> fmt::Debug for SimulatedCluster<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimulatedCluster")
            .field("seed", &self.run.seed)
            .finish_non_exhaustive()
    }
}
