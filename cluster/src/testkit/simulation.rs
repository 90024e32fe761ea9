//! [`Simulation`]: runs a test with many seeds, and explains a failure.

use std::any::Any;
use std::cell::{Cell, OnceCell, RefCell};
use std::fmt::{self, Debug, Display, Write as _};
use std::marker::PhantomData;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, PanicHookInfo, catch_unwind};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{LocalBoxFuture, select};
use greenroom::codec::reflection::MessageType;
use greenroom::testkit::{TestCluster, allow_panics, for_seeds, run_cluster};
use greenroom_sim::{ScheduledFault, observe_panics, shrink, without_panic_output};

use super::fault::ClusterFault;
use super::nodes::{Deployment, Nodes};
use super::service::ExternalService;
use super::simulated_cluster::{RandomFaults, Run, SimulatedCluster, erase};
use super::trace::{Event, Subscribers, Trace, first_difference, last_events};
use crate::builder::ClusterBuilder;
use crate::cluster::Cluster;
use crate::monitor::Monitor;
use crate::stored_types::Registered;

const USUAL_CAUSES: &str = "\
The usual causes, and what to use instead:
  `SystemTime::now` or `std::time::Instant`: `System::wall_time` or `tokio::time::Instant`
  a random number or UUID, or an unseeded `Pipeline`: a seed from `System::random`
  iterating over a `HashMap` or a `HashSet`: a `BTreeMap` or a `BTreeSet`
  `tokio::select!` or a `watch` channel: `biased;`, or RUSTFLAGS=\"--cfg tokio_unstable\"
  a thread of your own, a file or a socket, or state that outlasts a run: an `ExternalService`";

type Test<'a> = dyn Fn(Rc<Run>) -> LocalBoxFuture<'a, ()> + 'a;

/// A deterministic test of an application, which runs real [`Cluster`]s on a simulated network,
/// disk and clock. See the guide `docs/cluster/simulation.md`.
///
/// The method is that of FoundationDB (Zhou et al., SIGMOD 2021, section 4).
///
/// ```
/// use greenroom::prelude::*;
/// use greenroom::replicated_log::KeyValue;
/// use greenroom::testkit::{ClusterFault, Simulation};
///
/// let setup = async |cluster: Cluster| cluster.log::<KeyValue>("prices").await;
/// Simulation::new(3, setup).run(0..1, async |sim| {
///     sim.inject(ClusterFault::Crash(0));
///     sim.retry(async |prices| prices.read(|_| ()).await).await; // A majority is enough.
/// });
/// ```
#[must_use = "nothing runs until `run` is called"]
pub struct Simulation<T> {
    pub(super) runner: Runner,
    handles: PhantomData<T>,
}

/// The part of a simulation that does not depend on the application.
pub(super) struct Runner {
    deployment: Deployment,
    settle_timeout: Duration,
    attempt_timeout: Duration,
    time_limit: Duration,
    repeat_every: u64,
    allows_panics: bool,
}

/// The types that a setup function has registered.
#[derive(Default)]
pub(super) struct Application {
    pub(super) components: Vec<(String, Registered)>,
    pub(super) messages: Vec<MessageType>,
}

/// The result of one run.
struct Outcome {
    failure: Option<String>,
    /// The source location of the last panic.
    location: String,
    events: Vec<Event>,
    random_faults: Vec<ScheduledFault<ClusterFault>>,
}

impl<T: 'static> Simulation<T> {
    /// Creates a simulation of `node_count` nodes, which are all voters. `setup` is the function
    /// that `main` calls once the node has started. It runs at each start of each node, and returns
    /// the handles that the test uses. If it fails, so does the test.
    ///
    /// # Panics
    ///
    /// Panics if `node_count` is 0. With an even count, [`run`](Self::run) fails, unless
    /// [`configure`](Self::configure) lists an odd number of [voters](ClusterBuilder::voters).
    pub fn new<E: Display>(
        node_count: usize,
        setup: impl AsyncFn(Cluster) -> Result<T, E> + 'static,
    ) -> Self {
        assert!(node_count > 0, "a simulation needs at least one node");

        let runner = Runner {
            deployment: Deployment {
                node_count,
                setup: erase(setup),
                next_release: None,
                configure: Rc::new(|_, builder| builder),
                services: Vec::new(),
                subscribers: Rc::new(Subscribers::new()),
            },
            settle_timeout: Duration::from_secs(60),
            attempt_timeout: Duration::from_secs(5),
            time_limit: Duration::from_secs(600),
            repeat_every: 10,
            allows_panics: false,
        };

        Self {
            runner,
            handles: PhantomData,
        }
    }

    /// Adjusts the builder of each node before each start. `configure` also receives the number of
    /// the node. The builder has the node's name, address, voters and storage, and 16 shards
    /// instead of 256. Node `i` is at `n{i}:7000`. Do not configure TLS, discovery, the admin API,
    /// etcd or PostgreSQL, which are not simulated. Default: no changes.
    pub fn configure(
        mut self,
        configure: impl Fn(usize, ClusterBuilder) -> ClusterBuilder + 'static,
    ) -> Self {
        let previous = self.runner.deployment.configure;
        self.runner.deployment.configure =
            Rc::new(move |node, builder| configure(node, previous(node, builder)));
        self
    }

    /// Sets the setup function of the release that [`ClusterFault::Upgrade`] deploys. The random
    /// faults then include upgrades of some or all nodes, each followed by a rollback.
    pub fn next_release<E: Display>(
        mut self,
        setup: impl AsyncFn(Cluster) -> Result<T, E> + 'static,
    ) -> Self {
        self.runner.deployment.next_release = Some(erase(setup));
        self
    }

    /// Adds `service`, so that it is reset before each run and is a target of faults. Two runs of
    /// a seed must leave it with the same `Debug` output, so its state cannot have a `HashMap`.
    pub fn service<S: Default + Debug + 'static>(mut self, service: &ExternalService<S>) -> Self {
        let services = &mut self.runner.deployment.services;
        services.push(Arc::clone(&service.0) as _);
        self
    }

    /// Sets the virtual time within which the cluster must [settle](SimulatedCluster::settle).
    /// Default: 60 s.
    pub fn settle_timeout(mut self, timeout: Duration) -> Self {
        self.runner.settle_timeout = timeout;
        self
    }

    /// Sets how long [`retry`](SimulatedCluster::retry) waits for one node. It must exceed the time
    /// that the slowest request takes without faults. Default: 5 s.
    pub fn attempt_timeout(mut self, timeout: Duration) -> Self {
        self.runner.attempt_timeout = timeout;
        self
    }

    /// Sets the virtual time after which a run fails, not counting
    /// [`fast_forward`](SimulatedCluster::fast_forward). Default: 10 minutes.
    pub fn time_limit(mut self, limit: Duration) -> Self {
        self.runner.time_limit = limit;
        self
    }

    /// Lets a run continue after a panic that is caught, such as one that a supervisor handles. By
    /// default, any panic fails the run.
    pub fn allow_panics(mut self) -> Self {
        self.runner.allows_panics = true;
        self
    }

    /// Sets which seeds run twice, to check that the application is deterministic: the first, and
    /// then every `seeds`-th. With 0, only a failed seed is repeated. Default: 10.
    pub fn repeat_every(mut self, seeds: u64) -> Self {
        self.runner.repeat_every = seeds;
        self
    }

    /// For each of `seeds`, starts a new cluster, waits until it is ready, runs `test`, and lets
    /// the cluster [settle](SimulatedCluster::settle). It creates its own runtime, so call it from
    /// a plain `#[test]`.
    ///
    /// The environment variable `GREENROOM_SEED=7` runs only seed 7, and `GREENROOM_SEEDS=1000`
    /// runs that many seeds.
    ///
    /// # Panics
    ///
    /// Panics with a report if `test` panics, a built-in check fails, or two runs of one seed
    /// differ. See `docs/cluster/simulation.md#reading-a-failure` and
    /// `docs/cluster/simulation.md#built-in-checks`.
    #[track_caller]
    #[expect(clippy::needless_pass_by_value, reason = "callers pass a closure")]
    pub fn run(&self, seeds: Range<u64>, test: impl AsyncFn(&SimulatedCluster<T>)) {
        let test = &test;
        self.runner.run(seeds, &move |run| {
            let handles = PhantomData;
            async move { test(&SimulatedCluster { run, handles }).await }.boxed_local()
        });
    }
}

impl Runner {
    /// Starts the nodes once, and returns the types of the first.
    pub(super) fn application(&self) -> Result<Application, String> {
        let application = &Cell::default();
        let outcome = self.run_once(0, None, &|run| {
            Box::pin(async move {
                let (cluster, _) = run.nodes.wait_for(|| run.nodes.host(0).application()).await;
                let components = match &cluster.0.config.monitor {
                    Some(monitor) => std::mem::take(&mut *monitor.registered().lock()),
                    None => Vec::new(),
                };
                application.set(Application {
                    components,
                    messages: cluster.node().message_types(),
                });
            })
        });

        match outcome.failure {
            Some(failure) => Err(failure),
            None => Ok(application.take()),
        }
    }

    fn run(&self, seeds: Range<u64>, test: &Test<'_>) {
        let mut count = 0_u64;
        for_seeds(seeds, |seed| {
            let first = self.run_once(seed, None, test);
            let is_sampled = self.repeat_every > 0 && count.is_multiple_of(self.repeat_every);
            count += 1;

            if first.failure.is_none() && !is_sampled {
                return;
            }

            let second = without_panic_output(|| self.run_once(seed, None, test));
            if let Some(difference) = first_difference(&first.events, &second.events) {
                let failure = match first.failure.or(second.failure) {
                    Some(failure) => format!("One of them failed: {failure}\n"),
                    None => String::new(),
                };
                panic!("two runs of seed {seed} differ:\n{difference}{failure}{USUAL_CAUSES}");
            }

            let outcome = if first.failure.is_some() {
                first
            } else {
                second
            };

            if outcome.failure.is_some() {
                let report = without_panic_output(|| self.explain(seed, outcome, test));
                panic!("{report}");
            }
        });
    }

    /// Finds the random faults that the failure needs, and describes the run with only those.
    fn explain(&self, seed: u64, mut outcome: Outcome, test: &Test<'_>) -> String {
        let all: Vec<_> = (0..outcome.random_faults.len()).collect();
        // Without its faults, a test can fail for another reason, such as an unmet expectation.
        let kind = outcome.failure_kind();
        let needed = shrink(&all, |faults| {
            let candidate = self.run_once(seed, Some(faults), test);
            let fails = candidate.failure_kind() == kind;
            if fails {
                outcome = candidate;
            }

            fails
        });

        let failure = outcome.failure.unwrap_or_default();
        let mut report = format!("seed {seed} fails: {failure}\n");
        if !all.is_empty() {
            let needed = needed.len();
            let all = all.len();
            let _ = writeln!(report, "it needs {needed} of the {all} random faults");
        }

        for scheduled in needed
            .iter()
            .filter_map(|number| outcome.random_faults.get(*number))
        {
            let at = scheduled.at.as_secs_f64();
            let duration = scheduled.duration;
            let _ = writeln!(report, "  {at:8.3}s for {duration:?}: {}", scheduled.fault);
        }

        report + &last_events(&outcome.events)
    }

    /// Runs `test`, with `only` these of its random faults.
    fn run_once(&self, seed: u64, only: Option<&[usize]>, test: &Test<'_>) -> Outcome {
        let random_faults = Rc::new(RandomFaults::only(only));
        let events = OnceCell::new();
        let monitor = Arc::<Monitor>::default();
        let run = async |world: &TestCluster| {
            if self.allows_panics {
                allow_panics();
            }

            world.set_time_limit(self.time_limit);
            let trace = Trace::start();
            let deployment = self.deployment.clone();
            let run = Rc::new(Run {
                seed,
                nodes: Nodes::new(deployment, world.clone(), trace, Arc::clone(&monitor)).await,
                settle_timeout: self.settle_timeout,
                attempt_timeout: self.attempt_timeout,
                random_faults: Rc::clone(&random_faults),
                next_node: Cell::new(0),
            });

            let _finish = FinishTrace {
                nodes: &run.nodes,
                events: &events,
            };
            let test = async {
                run.settle().await;
                test(Rc::clone(&run)).await;
                run.settle().await;
            };

            let violation = &monitor.violation;
            let nodes = run.nodes.supervise();
            select(pin!(violation.wait()), select(pin!(nodes), pin!(test))).await;

            if let Some(violation) = violation.get() {
                panic!("{violation}");
            }
        };

        let last_location = Rc::new(RefCell::new(String::new()));
        let location = Rc::clone(&last_location);
        let reporter = Arc::clone(&monitor);
        let allows_panics = self.allows_panics;
        let on_panic = move |panic: &PanicHookInfo<'_>| {
            let at = panic
                .location()
                .map(ToString::to_string)
                .unwrap_or_default();

            if !allows_panics {
                let message = panic_message(panic.payload());
                reporter.report(format!("the code at {at} panicked: {message}"));
            }

            location.replace(at);
        };

        let run = AssertUnwindSafe(|| run_cluster(seed, run));
        let result = observe_panics(on_panic, || catch_unwind(run));
        Outcome {
            failure: result.err().map(|panic| panic_message(&*panic)),
            location: last_location.take(),
            events: events.into_inner().unwrap_or_default(),
            random_faults: random_faults.drawn.take(),
        }
    }
}

/// Ends the trace with the test, so that the teardown of the nodes does not hide its last events.
struct FinishTrace<'a> {
    nodes: &'a Nodes,
    events: &'a OnceCell<Vec<Event>>,
}

impl Drop for FinishTrace<'_> {
    fn drop(&mut self) {
        let Self { nodes, events } = self;
        for service in &nodes.deployment.services {
            nodes
                .trace
                .record_state(service.name(), service.format_state());
        }

        for (entity_type, shards) in nodes.monitor.acknowledged_writes() {
            for (shard, writes) in shards {
                let source = format!("shard {shard} of {entity_type}");
                let state = format!("the checksum {:08x}", writes.checksum);
                nodes.trace.record_state(&source, state);
            }
        }

        events.get_or_init(|| nodes.trace.finish());
    }
}

fn panic_message(panic: &(dyn Any + Send)) -> String {
    panic
        .downcast_ref::<String>()
        .map(String::as_str)
        .or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("a panic without a message")
        .to_owned()
}

impl Outcome {
    /// Returns the part of the failure that stays the same when the numbers in it change. The
    /// second line tells apart the reasons why a cluster does not settle.
    fn failure_kind(&self) -> Option<(String, String)> {
        let lines = self.failure.as_ref()?.lines().take(2);
        let letters = lines.flat_map(str::chars).filter(|c| c.is_alphabetic());
        Some((self.location.clone(), letters.collect()))
    }
}

impl<T> Debug for Simulation<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Simulation")
            .field("node_count", &self.runner.deployment.node_count)
            .finish_non_exhaustive()
    }
}
