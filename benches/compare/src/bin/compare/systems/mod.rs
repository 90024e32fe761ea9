//! The systems under test, with one adapter module each, and the list of all systems.

use futures::future::BoxFuture;

use crate::measurement::RoundResult;
use crate::policy::{Policy, Tasks};
use crate::scenario::{Load, Scenario};

mod contention;
mod erlang;
#[cfg(feature = "compare")]
mod governor;
mod greenroom;
#[cfg(feature = "compare")]
mod kameo;
#[cfg(feature = "compare")]
mod kanal;
mod pipelines;
#[cfg(feature = "compare")]
mod ractor;
#[cfg(feature = "compare")]
mod recloser;
#[cfg(feature = "nodes")]
mod remote;
#[cfg(feature = "logs")]
mod replicated_log;
mod savina;
#[cfg(feature = "compare")]
mod seatbelt;
mod tokio_mpsc;
#[cfg(feature = "compare")]
mod tower;
#[cfg(feature = "compare")]
mod tower_resilience;
#[cfg(feature = "compare")]
mod xtra;

/// All systems, in the order of the first round.
pub(crate) const ALL: &[SystemUnderTest] = &[
    greenroom::SYSTEM,
    #[cfg(feature = "compare")]
    ractor::SYSTEM,
    #[cfg(feature = "compare")]
    kameo::SYSTEM,
    #[cfg(feature = "compare")]
    xtra::SYSTEM,
    erlang::SYSTEM,
    tokio_mpsc::SYSTEM,
    #[cfg(feature = "compare")]
    kanal::SYSTEM,
    #[cfg(feature = "nodes")]
    remote::raw_tls::SYSTEM,
    #[cfg(feature = "nodes")]
    remote::ractor_cluster::SYSTEM,
    #[cfg(feature = "nodes")]
    erlang::REMOTE_SYSTEM,
    #[cfg(feature = "compare")]
    recloser::SYSTEM,
    #[cfg(feature = "compare")]
    seatbelt::SYSTEM,
    #[cfg(feature = "compare")]
    tower_resilience::SYSTEM,
    #[cfg(feature = "compare")]
    tower::SYSTEM,
    pipelines::LIMITER_SYSTEM,
    #[cfg(feature = "compare")]
    governor::SYSTEM,
    #[cfg(feature = "compare")]
    governor::STD_CLOCK_SYSTEM,
    #[cfg(feature = "logs")]
    replicated_log::openraft::SYSTEM,
    #[cfg(feature = "logs")]
    replicated_log::disk::SYSTEM,
    #[cfg(feature = "logs")]
    replicated_log::journals::SYSTEM,
    #[cfg(feature = "etcd")]
    replicated_log::kv::etcd::SYSTEM,
];

/// The name of the system that all others are compared with.
pub(crate) const GREENROOM: &str = "greenroom";

/// The capacity of every mailbox and channel that accepts one.
pub(crate) const CAPACITY: usize = 1_024;

/// The timeout for asks and for the timeout policies.
pub(crate) const CALL_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);

/// Number of worker threads in each system's runtime.
pub(crate) const WORKER_THREADS: usize = 2;

/// Number of actors that competitors spawn in the `memory` scenario.
pub(crate) const MEMORY_ACTORS: u64 = 100_000;

/// A benchmarked system and the scenarios that it supports.
pub(crate) struct SystemUnderTest {
    /// The name of the crate or runtime.
    pub(crate) name: &'static str,
    pub(crate) kind: SystemKind,
    /// A function that returns the effective mailbox capacity, queried from the system if possible.
    pub(crate) capacity: fn() -> Capacity,
    /// A description of the API calls and timeouts used, printed below the tables.
    pub(crate) setup: &'static str,
    /// Number of actors to spawn in the `memory` scenario.
    pub(crate) memory_actors: u64,
    /// A check that returns the reason if the system cannot run on this host.
    pub(crate) available: fn() -> Result<(), String>,
    /// A function that runs a round to completion on the runtime that the system requires.
    pub(crate) block_on: fn(BoxFuture<'static, RoundResult>) -> RoundResult,
    /// The supported scenarios, other than policies.
    pub(crate) benchmarks: &'static [(Scenario, BenchmarkFn)],
    /// Policies that are measured with one task only.
    pub(crate) single_task_only: &'static [Policy],
    /// The supported policies.
    pub(crate) policies: &'static [(Policy, PolicyBenchmarkFn)],
}

/// A function that runs one round of a scenario.
pub(crate) type BenchmarkFn = fn(Load) -> BoxFuture<'static, RoundResult>;

/// A function that runs one round of policy calls with the given number of tasks.
pub(crate) type PolicyBenchmarkFn = fn(Load, Tasks) -> BoxFuture<'static, RoundResult>;

/// A benchmark with every parameter bound except the load.
pub(crate) type RoundFn = Box<dyn Fn(Load) -> BoxFuture<'static, RoundResult>>;

/// The category of a system. Ratios are per category, since an actor does more than a channel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SystemKind {
    /// Actors with their own state, lifecycle and replies.
    Actors,
    /// A plain channel drained by one task.
    Channel,
    /// An actor or server in another process.
    Remote,
    /// Resilience policies that wrap calls.
    Policies,
    /// Replicated logs.
    ReplicatedLog,
}

/// The number of messages that a mailbox holds before senders wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Capacity {
    Messages(usize),
    /// Sending never waits.
    Unbounded,
    /// The system has no mailbox.
    None,
}

impl SystemUnderTest {
    /// Returns the system called `name`.
    pub(crate) fn by_name(name: &str) -> Option<&'static Self> {
        ALL.iter().find(|system| system.name == name)
    }

    /// Returns the benchmark for `scenario`, or `None` if the system does not support it.
    pub(crate) fn benchmark(&self, scenario: Scenario) -> Option<RoundFn> {
        if let Scenario::Calls(policy, tasks) = scenario {
            if tasks != Tasks::One && self.single_task_only.contains(&policy) {
                return None;
            }

            let (_, calls) = *self
                .policies
                .iter()
                .find(|(candidate, _)| *candidate == policy)?;
            return Some(Box::new(move |load| calls(load, tasks)));
        }

        if let Scenario::Savina(program) = scenario {
            let run = savina::benchmark(self.name)?;
            return Some(Box::new(move |load| run(program, load.count())));
        }

        let (_, benchmark) = *self
            .benchmarks
            .iter()
            .find(|(candidate, _)| *candidate == scenario)?;
        Some(Box::new(benchmark))
    }
}

/// Runs the remote process of a multi-process round of `system`.
#[cfg(any(feature = "nodes", feature = "log-nodes"))]
pub(crate) async fn serve(system: &str) -> Result<(), crate::measurement::BoxError> {
    match system {
        #[cfg(feature = "log-nodes")]
        "log" => replicated_log::multi_process::serve().await,
        #[cfg(feature = "log-nodes")]
        "kv" => replicated_log::kv::greenroom::serve().await,
        #[cfg(feature = "nodes")]
        system => remote::serve(system).await,
        #[cfg(not(feature = "nodes"))]
        _ => Err("this system has no remote process".into()),
    }
}

/// Implements `SystemUnderTest::available` for systems that are compiled in.
pub(crate) fn always_available() -> Result<(), String> {
    Ok(())
}

/// Runs `benchmark` on a new tokio runtime. It is spawned as a task, because running it on the
/// calling thread would add a third thread to the two workers.
pub(crate) fn block_on_tokio(benchmark: BoxFuture<'static, RoundResult>) -> RoundResult {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(WORKER_THREADS)
        .enable_all()
        .build()?;
    let result = runtime.block_on(async { tokio::spawn(benchmark).await })?;
    runtime.shutdown_background();

    result
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Metric;

    /// A missing benchmark would otherwise be silently omitted from the tables.
    #[test]
    fn systems_have_unique_names_and_all_benchmarks_of_their_kind() {
        for (index, system) in ALL.iter().enumerate() {
            assert!(
                ALL[..index].iter().all(|other| other.name != system.name),
                "{}",
                system.name
            );

            for (policy, _) in system.policies {
                let benchmarks = system
                    .policies
                    .iter()
                    .filter(|(candidate, _)| candidate == policy);
                assert_eq!(benchmarks.count(), 1, "{} in {policy:?}", system.name);
            }

            for &scenario in Scenario::all() {
                if matches!(scenario, Scenario::Calls(..) | Scenario::Savina(_)) {
                    continue;
                }

                let benchmarks = system
                    .benchmarks
                    .iter()
                    .filter(|(candidate, _)| *candidate == scenario)
                    .count();

                let is_tell = matches!(scenario, Scenario::Tell1To1 | Scenario::Tell4To1);
                let expected = match system.kind {
                    _ if scenario.metric() == Metric::TailLatency => {
                        usize::from([GREENROOM, "tokio_mpsc"].contains(&system.name))
                    }
                    _ if matches!(scenario, Scenario::TellWithAsks | Scenario::TellAfterBurst) => {
                        usize::from(system.name == GREENROOM)
                    }
                    // Log systems may support any subset of the log scenarios.
                    SystemKind::ReplicatedLog => benchmarks.min(usize::from(scenario.is_log())),
                    _ if scenario.is_log() => usize::from(system.name == GREENROOM),
                    SystemKind::Remote => usize::from(scenario.is_remote()),
                    _ if scenario.is_remote() => usize::from(system.name == GREENROOM),
                    SystemKind::Actors => 1,
                    SystemKind::Channel => usize::from(is_tell),
                    SystemKind::Policies => 0,
                };
                assert_eq!(benchmarks, expected, "{} in {scenario}", system.name);
            }
        }
    }

    #[test]
    fn bounded_systems_use_the_same_capacity() {
        for system in ALL {
            let capacity = (system.capacity)();
            let bounds = match system.kind {
                SystemKind::Policies | SystemKind::ReplicatedLog => vec![Capacity::None],
                SystemKind::Remote => vec![Capacity::None, Capacity::Unbounded],
                SystemKind::Actors | SystemKind::Channel => {
                    vec![Capacity::Messages(CAPACITY), Capacity::Unbounded]
                }
            };
            assert!(bounds.contains(&capacity), "{}: {capacity:?}", system.name);
        }
    }
}
