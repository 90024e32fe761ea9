//! The systems that are compared: one file each, and the table of them.

use futures::future::BoxFuture;

use crate::measurement::RoundResult;
use crate::policy::{Policy, Tasks};
use crate::scenario::{Load, Scenario};

#[cfg(feature = "actix")]
mod actix;
#[cfg(feature = "compare")]
mod async_channel;
#[cfg(feature = "backon")]
mod backon;
#[cfg(feature = "compare")]
mod crossfire;
mod erlang;
#[cfg(feature = "failsafe")]
mod failsafe;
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
#[cfg(feature = "compare")]
mod seatbelt;
#[cfg(feature = "compare")]
mod tachyonix;
#[cfg(feature = "throttle-net")]
mod throttle_net;
mod tokio_mpsc;
#[cfg(feature = "compare")]
mod tower;
#[cfg(feature = "compare")]
mod tower_resilience;
#[cfg(feature = "compare")]
mod xtra;

/// Every system, in the order in which the first round takes them.
pub(crate) const ALL: &[SystemUnderTest] = &[
    greenroom::SYSTEM,
    #[cfg(feature = "compare")]
    ractor::SYSTEM,
    #[cfg(feature = "compare")]
    kameo::SYSTEM,
    #[cfg(feature = "actix")]
    actix::SYSTEM,
    #[cfg(feature = "compare")]
    xtra::SYSTEM,
    erlang::SYSTEM,
    tokio_mpsc::SYSTEM,
    #[cfg(feature = "compare")]
    kanal::SYSTEM,
    #[cfg(feature = "compare")]
    crossfire::SYSTEM,
    #[cfg(feature = "compare")]
    tachyonix::SYSTEM,
    #[cfg(feature = "compare")]
    async_channel::SYSTEM,
    #[cfg(feature = "nodes")]
    remote::raw_tls::SYSTEM,
    #[cfg(feature = "nodes")]
    remote::ractor_cluster::SYSTEM,
    #[cfg(feature = "nodes")]
    erlang::REMOTE_SYSTEM,
    #[cfg(feature = "kameo-nodes")]
    remote::kameo::SYSTEM,
    #[cfg(feature = "compare")]
    recloser::SYSTEM,
    #[cfg(feature = "failsafe")]
    failsafe::SYSTEM,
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
    #[cfg(feature = "backon")]
    backon::SYSTEM,
    #[cfg(feature = "throttle-net")]
    throttle_net::SYSTEM,
    #[cfg(feature = "logs")]
    replicated_log::openraft::SYSTEM,
    #[cfg(feature = "logs")]
    replicated_log::disk::SYSTEM,
    #[cfg(feature = "logs")]
    replicated_log::journals::SYSTEM,
];

/// The system that the others are peers of.
pub(crate) const GREENROOM: &str = "greenroom";

/// The capacity that mailboxes and channels are given, where they take one.
pub(crate) const CAPACITY: usize = 1_024;

/// The time-out of an ask, where there is one to arm.
pub(crate) const CALL_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);

/// Worker threads of the runtime that a system runs on.
pub(crate) const WORKER_THREADS: usize = 2;

/// Actors over which the memory of a peer is measured.
pub(crate) const MEMORY_ACTORS: u64 = 100_000;

/// One system, and what it is measured in.
pub(crate) struct SystemUnderTest {
    /// Its crate's name, or the runtime's.
    pub(crate) name: &'static str,
    pub(crate) kind: SystemKind,
    /// The mailbox's capacity that is in force, read back from the system where it tells.
    pub(crate) capacity: fn() -> Capacity,
    /// How it is set up: verbs, time-out.
    pub(crate) setup: &'static str,
    /// Actors over which its memory is measured.
    pub(crate) memory_actors: u64,
    /// Whether it can run on this machine, or why not.
    pub(crate) available: fn() -> Result<(), String>,
    /// Runs a cell to its end, on the threads that the system wants.
    pub(crate) block_on: fn(BoxFuture<'static, RoundResult>) -> RoundResult,
    /// What it is measured in.
    pub(crate) benchmarks: &'static [(Scenario, BenchmarkFn)],
    /// Policies that it is measured in by one task alone.
    pub(crate) single_task_only: &'static [Policy],
    /// The policies that it has.
    pub(crate) policies: &'static [(Policy, PolicyBenchmarkFn)],
}

/// One round of one scenario in one system.
pub(crate) type BenchmarkFn = fn(Load) -> BoxFuture<'static, RoundResult>;

/// One round of calls through a policy of one system, by so many tasks.
pub(crate) type PolicyBenchmarkFn = fn(Load, Tasks) -> BoxFuture<'static, RoundResult>;

/// A round that is about to begin.
pub(crate) type RoundFn = Box<dyn Fn(Load) -> BoxFuture<'static, RoundResult>>;

/// What a system is, since an actor does more than a channel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SystemKind {
    /// Actors with their own state, lifecycle and replies.
    Actors,
    /// A bare channel with a task at its end.
    Channel,
    /// Something in another process.
    Remote,
    /// Policies around calls.
    Policies,
    /// Replicated logs.
    ReplicatedLog,
}

/// How much a mailbox holds before a sender waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Capacity {
    Messages(usize),
    /// The verb never waits.
    Unbounded,
    /// There is no mailbox.
    None,
}

impl SystemUnderTest {
    /// The system of that name.
    pub(crate) fn by_name(name: &str) -> Option<&'static Self> {
        ALL.iter().find(|system| system.name == name)
    }

    /// The cell for a scenario, if the system takes part in it.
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
        let (_, benchmark) = *self
            .benchmarks
            .iter()
            .find(|(candidate, _)| *candidate == scenario)?;
        Some(Box::new(benchmark))
    }
}

/// Be another process of a round of this system.
#[cfg(any(feature = "nodes", feature = "log-nodes"))]
pub(crate) async fn serve(system: &str) -> Result<(), crate::measurement::BoxError> {
    match system {
        #[cfg(feature = "log-nodes")]
        "log" => replicated_log::multi_process::serve().await,
        #[cfg(feature = "nodes")]
        system => remote::serve(system).await,
        #[cfg(not(feature = "nodes"))]
        _ => Err("it has no other process".into()),
    }
}

/// The `available` of a system that is compiled in.
pub(crate) fn always_available() -> Result<(), String> {
    Ok(())
}

/// The host of everything that runs on tokio. The cell is a task of its own, since the thread that
/// enters the runtime would be a third beside the workers.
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

    /// A cell that is missing would be left out of every table without a word.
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
                if matches!(scenario, Scenario::Calls(..)) {
                    continue;
                }
                let benchmarks = system
                    .benchmarks
                    .iter()
                    .filter(|(candidate, _)| *candidate == scenario)
                    .count();
                let is_tell = matches!(scenario, Scenario::Tell1To1 | Scenario::Tell4To1);
                let expected = match system.kind {
                    // Which logs have a network or a disk, they say.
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
