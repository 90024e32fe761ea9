//! [`Nodes`]: starts and restarts the nodes of a run, and applies the active faults to them.
//!
//! # Design
//!
//! Faults overlap, so healing one must not undo another. The links, disks, clocks and services are
//! therefore set anew from the list of active faults whenever that changes.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, LocalBoxFuture, join_all, join3, pending, select};
use greenroom::System;
use greenroom::testkit::{Link, TestCluster};
use greenroom_protocols::journal::{MemoryDisk, MemoryStorage};
use tokio::sync::Notify;
use tokio::time::sleep;

use super::fault::ClusterFault;
use super::late::LateRequests;
use super::late_attempts::LateAttempts;
use super::service::AnyService;
use super::trace::{Subscribers, Trace};
use crate::builder::{ClusterBuilder, ClusterBuilderExt};
use crate::cluster::Cluster;
use crate::config::Config;
use crate::monitor::{Monitor, NodeMonitor};

/// How long a write takes without a fault. A crash can lose a write only if that takes time.
const DISK_LATENCY: Duration = Duration::from_millis(2);

/// The delay of a link without a fault, as in a [`TestCluster`].
const MIN_LINK_DELAY: Duration = Duration::from_millis(1);
const MAX_LINK_DELAY: Duration = Duration::from_millis(5);

/// The latency from which a replica can find its disk stalled. It allows 10 s, less up to one, and
/// its write can wait behind another.
const STALLING_LATENCY: Duration = Duration::from_millis(4_500);

/// Enough to give each node several. Opening and moving shards is much of the cost of a run.
const SHARD_COUNT: u32 = 16;

/// How long after a fatal error a node is restarted, as a process supervisor would do.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// The application's setup function. Its handles are erased, so that this module compiles once.
pub(super) type Setup = Rc<dyn Fn(Cluster) -> LocalBoxFuture<'static, Result<Rc<dyn Any>, String>>>;

/// The parts of a simulation that are the same in every run.
#[derive(Clone)]
pub(super) struct Deployment {
    pub(super) node_count: usize,
    pub(super) setup: Setup,
    pub(super) next_release: Option<Setup>,
    pub(super) configure: Rc<dyn Fn(usize, ClusterBuilder) -> ClusterBuilder>,
    pub(super) services: Vec<Arc<dyn AnyService>>,
    pub(super) subscribers: Rc<Subscribers>,
}

/// The nodes of one run.
pub(super) struct Nodes {
    pub(super) deployment: Deployment,
    pub(super) world: TestCluster,
    pub(super) trace: Trace,
    pub(super) monitor: Arc<Monitor>,
    pub(super) late_attempts: LateAttempts,
    hosts: Vec<Host>,
    faults: RefCell<Vec<ClusterFault>>,
    /// The number of calls to [`fast_forward`](Self::fast_forward) in progress.
    skips: Cell<usize>,
    /// Rises with each restore.
    pub(super) cluster_id: Cell<u8>,
    /// Notified when the faults change, and when a node has started.
    changed: Notify,
}

/// What a node keeps across restarts.
pub(super) struct Host {
    pub(super) name: String,
    pub(super) setup: RefCell<Setup>,
    /// The disk of the replicas and that of the local journals.
    pub(super) disks: [MemoryDisk; 2],
    /// The attempts to durable entities that a fault holds back.
    pub(super) late: LateRequests,
    /// Whether the node has made a burst since its recovery was last confirmed.
    pub(super) must_recover: Cell<bool>,
    /// Where the [`TestCluster`] leaves each new process.
    booted: Rc<Cell<Option<System>>>,
    process: RefCell<Option<Process>>,
}

struct Process {
    monitor: NodeMonitor,
    /// `None` until the setup function has returned, and once the node is stopping.
    application: Option<(Cluster, Rc<dyn Any>)>,
    is_stopping: bool,
    has_had_stalled_disk: bool,
}

impl Host {
    pub(super) fn application(&self) -> Option<(Cluster, Rc<dyn Any>)> {
        self.process.borrow().as_ref()?.application.clone()
    }

    fn refused_writes(&self) -> u64 {
        self.disks.iter().map(MemoryDisk::refused_writes).sum()
    }

    fn address(&self) -> String {
        format!("{}:7000", self.name)
    }

    fn update(&self, change: impl FnOnce(&mut Process)) {
        if let Some(process) = self.process.borrow_mut().as_mut() {
            change(process);
        }
    }

    fn stop(&self) {
        self.update(|process| {
            process.is_stopping = true;
            process.application = None;
        });
    }

    fn is(&self, condition: impl FnOnce(&Process) -> bool) -> bool {
        self.process.borrow().as_ref().is_some_and(condition)
    }
}

impl Nodes {
    /// Creates the hosts. Their nodes run in [`supervise`](Self::supervise).
    pub(super) async fn new(
        deployment: Deployment,
        world: TestCluster,
        trace: Trace,
        monitor: Arc<Monitor>,
    ) -> Self {
        let mut hosts = Vec::new();
        for index in 0..deployment.node_count {
            let host = Host {
                name: format!("n{index}"),
                setup: RefCell::new(Rc::clone(&deployment.setup)),
                disks: Default::default(),
                late: LateRequests::default(),
                must_recover: Cell::new(false),
                booted: Rc::default(),
                process: RefCell::default(),
            };

            let booted = Rc::clone(&host.booted);
            let boot = async move |system, _| booted.set(Some(system));
            world.start(&host.name, boot).await;
            hosts.push(host);
        }

        let traffic = trace.clone();
        world.on_send(move |from, to, bytes| traffic.record_send(from, to, bytes));

        deployment.subscribers.reset(&trace);
        for service in &deployment.services {
            service.reset(&trace);
        }

        Self {
            deployment,
            world,
            trace,
            monitor,
            late_attempts: LateAttempts::new(),
            hosts,
            faults: RefCell::default(),
            skips: Cell::new(0),
            cluster_id: Cell::new(0),
            changed: Notify::new(),
        }
    }

    pub(super) fn hosts(&self) -> &[Host] {
        &self.hosts
    }

    #[track_caller]
    pub(super) fn host(&self, node: usize) -> &Host {
        let count = self.hosts.len();
        let Some(host) = self.hosts.get(node) else {
            panic!("there is no node {node}; the {count} nodes are numbered from 0");
        };
        host
    }

    pub(super) fn active_faults(&self) -> Vec<ClusterFault> {
        self.faults.borrow().clone()
    }

    /// Waits until `check` returns a value.
    pub(super) async fn wait_for<T>(&self, check: impl Fn() -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            match check() {
                Some(value) => return value,
                None => changed.await,
            }
        }
    }

    /// Keeps all nodes running, except those that a fault keeps down. Never returns.
    pub(super) async fn supervise(&self) {
        let nodes = join_all((0..self.hosts.len()).map(|node| self.supervise_node(node)));
        join3(nodes, self.send_late_attempts(), self.send_bursts()).await;
    }

    async fn supervise_node(&self, node: usize) {
        let host = &self.hosts[node];
        loop {
            let is_down = || {
                self.faults
                    .borrow()
                    .iter()
                    .any(|fault| fault.keeps_down(node))
            };
            self.wait_for(|| (!is_down()).then_some(())).await;
            self.world.restart_at(&host.name, &host.address()).await;

            let system = host.booted.take().expect("a restart boots a process");
            let subscriber = self.deployment.subscribers.of(&host.name);
            self.world.set_subscriber(&host.name, subscriber);

            let monitor = self.monitor.on_start(&host.name);
            monitor.intercept_attempts(self.interceptor(node));
            let builder = self.builder(node, monitor.clone());

            host.process.replace(Some(Process {
                monitor,
                application: None,
                is_stopping: false,
                has_had_stalled_disk: false,
            }));

            self.trace.record(&host.name, "starts".to_owned());
            self.apply_faults();
            let refused_writes = host.refused_writes();

            let main = Box::pin(self.main(host, builder, self.setup(node), &system));
            let Some(result) = self.world.run_on(&host.name, main).await else {
                continue;
            };

            let is_failure_expected = host.refused_writes() > refused_writes
                || host.is(|process| process.has_had_stalled_disk);
            self.kill(host);

            match result {
                Ok(()) => self.trace.record(&host.name, "exits".to_owned()),
                Err(error) if is_failure_expected => {
                    self.trace.record(&host.name, format!("fails: {error}"));
                    sleep(RESTART_DELAY).await;
                }
                Err(error) => {
                    self.monitor.report(format!("{} fails: {error}", host.name));
                    return pending().await;
                }
            }
        }
    }

    fn builder(&self, node: usize, monitor: NodeMonitor) -> ClusterBuilder {
        let voters = self.hosts.iter().map(|host| (&host.name, host.address()));
        let host = &self.hosts[node];
        let network = self.world.network().clone();
        let [replicated, local] = host.disks.each_ref().map(MemoryStorage::with_disk);
        // The system of each node has the node's name, so the cluster needs an explicit one.
        let mut builder = Cluster::builder()
            .cluster_name("greenroom")
            .voters(voters)
            .node_name(&host.name)
            .cluster_id(self.cluster_id.get())
            .listen(host.address())
            .storage(replicated, local)
            .configure_node(move |node| node.with_network(&network));

        builder.config.monitor = Some(monitor);
        builder.config.sharding = builder.config.sharding.shard_count(SHARD_COUNT);
        let mut builder = (self.deployment.configure)(node, builder);
        self.lengthen_timeouts(node, &mut builder.config);

        builder
    }

    /// Applies the largest of the [`ClusterFault::LongerTimeouts`] of `node` to its `config`.
    fn lengthen_timeouts(&self, node: usize, config: &mut Config) {
        let factor_of = |fault: &_| match *fault {
            ClusterFault::LongerTimeouts(target, factor) if target == node => Some(factor),
            _ => None,
        };
        let factor = self.faults.borrow().iter().filter_map(factor_of).max();
        let longer = |timeout: Duration| timeout.saturating_mul(factor.unwrap_or(1));

        let raft = config.raft.values();
        let lease = config.sharding.values().lease_duration;

        config.raft = config
            .raft
            .clone()
            .heartbeat_interval(longer(raft.heartbeat_interval))
            .election_timeout_min(longer(raft.election_timeout_min))
            .election_timeout_max(longer(raft.election_timeout_max));

        config.sharding = config.sharding.clone().lease_duration(longer(lease));
    }

    fn setup(&self, node: usize) -> Setup {
        let upgrades =
            |fault: &_| matches!(fault, ClusterFault::Upgrade(nodes) if nodes.contains(&node));
        match &self.deployment.next_release {
            Some(setup) if self.faults.borrow().iter().any(upgrades) => Rc::clone(setup),
            _ => Rc::clone(&self.hosts[node].setup.borrow()),
        }
    }

    /// Does what the application's `main` does, until a graceful stop or a fatal error.
    async fn main(
        &self,
        host: &Host,
        builder: ClusterBuilder,
        setup: Setup,
        system: &System,
    ) -> Result<(), String> {
        let serve = async {
            let cluster = builder
                .start(system)
                .await
                .map_err(|error| error.to_string())?;
            let handles = setup(cluster.clone()).await?;
            host.update(|process| process.application = Some((cluster, handles)));
            self.changed.notify_waiters();

            match system.terminated().await.failure() {
                Some(failure) => Err(format!("{failure:#}")),
                None => Ok(()),
            }
        };

        let stop = self.wait_for(|| host.is(|process| process.is_stopping).then_some(()));
        if let Either::Right((result, _)) = select(pin!(stop), pin!(serve)).await {
            return result;
        }

        // During a partition, a node cannot hand anything over, and its hooks time out.
        if let Err(error) = system.shutdown().await {
            self.trace.record(&host.name, format!("shutdown: {error}"));
        }

        Ok(())
    }

    fn kill(&self, host: &Host) {
        self.world.kill(&host.name);
        if let Some(process) = host.process.take() {
            process.monitor.on_exit();
        }
    }

    pub(super) fn inject(&self, fault: ClusterFault) {
        self.trace.record("test", format!("injects: {fault}"));
        match fault {
            ClusterFault::Crash(node) => self.kill(&self.hosts[node]),
            ClusterFault::Stop(node) => self.hosts[node].stop(),
            ClusterFault::ConnectionReset(a, b) => {
                let a = &self.hosts[a].name;
                let b = &self.hosts[b].name;
                self.world.reset_connections(a, b);
            }
            _ => self.restart_for(&fault),
        }

        self.faults.borrow_mut().push(fault);
        self.apply_faults();
    }

    pub(super) fn heal(&self, fault: &ClusterFault) {
        let position = self
            .faults
            .borrow()
            .iter()
            .position(|active| active == fault);
        if let Some(position) = position {
            self.trace.record("test", format!("heals: {fault}"));
            self.faults.borrow_mut().remove(position);
            self.restart_for(fault);
            self.apply_faults();
        }
    }

    fn restart_for(&self, fault: &ClusterFault) {
        for node in fault.restarted_nodes() {
            self.hosts[node].stop();
        }
    }

    pub(super) fn heal_all(&self) {
        for fault in self.active_faults() {
            self.heal(&fault);
        }
    }

    /// Keeps all nodes paused for `duration`, including those that start meanwhile.
    pub(super) async fn fast_forward(&self, duration: Duration) {
        struct Skip<'a>(&'a Nodes);

        impl Drop for Skip<'_> {
            fn drop(&mut self) {
                self.0.skips.update(|skips| skips - 1);
                self.0.apply_faults();
            }
        }

        self.trace.record("test", format!("skips {duration:?}"));
        self.skips.update(|skips| skips + 1);
        let _skip = Skip(self);
        self.world.fast_forward(duration).await;
    }

    fn apply_faults(&self) {
        let faults = self.faults.borrow();
        for node in 0..self.hosts.len() {
            self.apply_node_faults(node, &faults);
            for other in 0..node {
                self.apply_link_faults(node, other, &faults);
            }
        }

        for service in &self.deployment.services {
            service.set_faults(&faults);
        }

        self.changed.notify_waiters();
    }

    fn apply_node_faults(&self, node: usize, faults: &[ClusterFault]) {
        let host = &self.hosts[node];

        let mut latency = DISK_LATENCY;
        let mut clock_offset = 0_i64;
        let mut lateness = None;
        let millis = |by: Duration| i64::try_from(by.as_millis()).unwrap_or(i64::MAX);
        for fault in faults.iter().filter(|fault| fault.nodes() == [node]) {
            match *fault {
                ClusterFault::SlowDisk(_, by) => latency = latency.saturating_add(by),
                ClusterFault::LateAttempts(_, by) => lateness = lateness.max(Some(by)),
                ClusterFault::ClockAhead(_, by) => {
                    clock_offset = clock_offset.saturating_add(millis(by));
                }
                ClusterFault::ClockBehind(_, by) => {
                    clock_offset = clock_offset.saturating_sub(millis(by));
                }
                _ => {}
            }
        }

        host.late.set_delay(lateness);

        host.update(|process| {
            process.has_had_stalled_disk |= latency >= STALLING_LATENCY;
            let is_unreachable = faults.contains(&ClusterFault::StoreUnreachable(node));
            process.monitor.set_store_unreachable(is_unreachable);

            let is_burst = |fault: &_| matches!(fault, ClusterFault::Burst(_));
            let has_burst = faults.iter().any(is_burst);
            process.monitor.set_reads_limited(has_burst);
        });

        let is_full = faults.contains(&ClusterFault::FullDisk(node));
        for disk in &host.disks {
            disk.set_latency(latency);
            disk.set_full(is_full);
        }

        self.world.set_clock_offset(&host.name, clock_offset);

        let is_paused = self.skips.get() > 0 || faults.contains(&ClusterFault::Pause(node));
        if is_paused {
            self.world.pause(&host.name);
        } else {
            self.world.resume(&host.name);
        }
    }

    fn apply_link_faults(&self, a: usize, b: usize, faults: &[ClusterFault]) {
        let delays = faults.iter().filter_map(|fault| match *fault {
            ClusterFault::Delay(node, by) if node == a || node == b => Some(by),
            _ => None,
        });
        let max_delay = delays.fold(MAX_LINK_DELAY, Duration::saturating_add);

        let name = |node: usize| self.hosts[node].name.as_str();
        self.world.heal(name(a), name(b));

        for (from, to) in [(a, b), (b, a)] {
            let link = Link::stream(MIN_LINK_DELAY..max_delay);
            self.world.set_link(name(from), name(to), link);
            if faults.iter().any(|fault| fault.blocks(from, to)) {
                self.world.block(name(from), name(to));
            }
        }
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.monitor.close();
    }
}
