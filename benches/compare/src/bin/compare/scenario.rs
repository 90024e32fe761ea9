//! The benchmark scenarios and their sizes.

use std::fmt;
use std::sync::LazyLock;

use clap::ValueEnum;
use clap::builder::PossibleValue;

use crate::policy::{Policy, Tasks};
use crate::program::{PROGRAMS, Program};

/// A workload that every participating system runs in the same way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scenario {
    /// One task tells one actor.
    Tell1To1,
    /// Four tasks tell one actor.
    Tell4To1,
    /// One task asks one actor, with one request in flight.
    Ask,
    /// Like `Ask`, but without a timeout if the system allows that.
    AskUntimed,
    /// Two actors exchange messages, with one message in flight.
    PingPong,
    /// Actors are spawned sequentially, and each is asked once.
    Spawn,
    /// Resident memory of an idle actor that has handled one message.
    Memory,
    /// A send that must not wait, while 16 threads keep the mailbox up to half full.
    TryTell,
    /// Like `TryTell`, while they flood it.
    TryTellFull,
    /// A message to an idle actor, while eight others are saturated.
    QuietActor,
    /// One task tells one actor, and asks it once for every 10,000 tells.
    TellWithAsks,
    /// Like `TellWithAsks`, after many threads have sent to the actor at once.
    TellAfterBurst,
    /// A program of the Savina suite.
    Savina(Program),
    /// One task tells an actor in another process.
    RemoteTell,
    /// Like `RemoteTell`, with a 1,000-character string in each message.
    RemoteTell1k,
    /// One task asks an actor in another process, with one request in flight.
    RemoteAsk,
    /// Like `RemoteAsk`, with 64 requests in flight.
    RemoteAsk64,
    /// One task proposes commands to a three-node replicated log in one process.
    Raft1,
    /// Like `Raft1`, with 64 tasks.
    Raft64,
    /// Like `Raft1`, with 1,024 tasks.
    Raft1024,
    /// Like `Raft1`, with each node writing to its own file.
    RaftFsync,
    /// Like `RaftFsync`, with 64 tasks.
    RaftFsync64,
    /// Like `Raft1`, with one process per node, connected over TLS.
    RaftTls,
    /// Like `RaftTls`, with 64 tasks.
    RaftTls64,
    /// 64 clients that share a connection write to a key-value store of three processes.
    KvPut,
    /// Like `KvPut`, with linearizable reads.
    KvGet,
    /// Like `KvPut`, with one connection per client.
    KvPutConns,
    /// Like `KvGet`, with one connection per client.
    KvGetConns,
    /// Time to elect a new leader after the leader is killed.
    Failover,
    /// Tasks make calls through one or more resilience policies.
    Calls(Policy, Tasks),
}

const ACTOR_SCENARIOS: [Scenario; 7] = [
    Scenario::Tell1To1,
    Scenario::Tell4To1,
    Scenario::Ask,
    Scenario::AskUntimed,
    Scenario::PingPong,
    Scenario::Spawn,
    Scenario::Memory,
];

/// The cross-process scenarios. Empty without the `nodes` feature.
const REMOTE_SCENARIOS: &[Scenario] = match cfg!(feature = "nodes") {
    true => &[
        Scenario::RemoteTell,
        Scenario::RemoteTell1k,
        Scenario::RemoteAsk,
        Scenario::RemoteAsk64,
    ],
    false => &[],
};

/// The replicated-log scenarios that the `logs` and `log-nodes` features enable.
const LOG_SCENARIOS: &[Scenario] = match (cfg!(feature = "logs"), cfg!(feature = "log-nodes")) {
    (_, true) => &[
        Scenario::Raft1,
        Scenario::Raft64,
        Scenario::Raft1024,
        Scenario::RaftFsync,
        Scenario::RaftFsync64,
        Scenario::RaftTls,
        Scenario::RaftTls64,
        Scenario::KvPut,
        Scenario::KvGet,
        Scenario::KvPutConns,
        Scenario::KvGetConns,
        Scenario::Failover,
    ],
    (true, false) => &[
        Scenario::Raft1,
        Scenario::Raft64,
        Scenario::Raft1024,
        Scenario::RaftFsync,
        Scenario::RaftFsync64,
    ],
    (false, false) => &[],
};

/// The scenarios of contention, which at most greenroom and tokio's channel run.
const CONTENTION_SCENARIOS: [Scenario; 5] = [
    Scenario::TryTell,
    Scenario::TryTellFull,
    Scenario::QuietActor,
    Scenario::TellWithAsks,
    Scenario::TellAfterBurst,
];

static ALL: LazyLock<Vec<Scenario>> = LazyLock::new(|| {
    let savina = PROGRAMS.map(|(program, ..)| Scenario::Savina(program));
    let calls = Policy::ALL.map(|policy| Tasks::ALL.map(|tasks| Scenario::Calls(policy, tasks)));
    let local = [&ACTOR_SCENARIOS[..], &CONTENTION_SCENARIOS, &savina].concat();
    [
        &local,
        REMOTE_SCENARIOS,
        LOG_SCENARIOS,
        calls.as_flattened(),
    ]
    .concat()
});

impl ValueEnum for Scenario {
    fn value_variants<'a>() -> &'a [Self] {
        &ALL
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        Some(PossibleValue::new(self.name()).help(self.title()))
    }
}

/// The quantity that a scenario measures.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Metric {
    /// Nanoseconds per message. Tables also show the throughput.
    TimePerMessage,
    /// Nanoseconds per call. Tables also show the throughput.
    TimePerCall,
    /// Nanoseconds per command. Tables also show the throughput.
    TimePerCommand,
    /// Nanoseconds until a new leader is elected.
    TimePerElection,
    /// Nanoseconds per actor.
    TimePerActor,
    /// Nanoseconds for a whole program.
    TimePerProgram,
    /// The 99th percentile of a latency, in nanoseconds.
    TailLatency,
    /// Bytes per actor.
    BytesPerActor,
}

impl Scenario {
    /// Returns whether the actor runs in another process.
    #[cfg(test)]
    pub(crate) fn is_remote(self) -> bool {
        REMOTE_SCENARIOS.contains(&self)
    }

    /// Returns whether this is a replicated-log scenario.
    #[cfg(test)]
    pub(crate) fn is_log(self) -> bool {
        LOG_SCENARIOS.contains(&self)
    }

    /// Returns all scenarios in execution order.
    pub(crate) fn all() -> &'static [Self] {
        &ALL
    }

    /// Returns the name used on the command line and in the output.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Tell1To1 => "tell_1to1",
            Self::Tell4To1 => "tell_4to1",
            Self::Ask => "ask",
            Self::AskUntimed => "ask_untimed",
            Self::PingPong => "pingpong",
            Self::Spawn => "spawn",
            Self::Memory => "memory",
            Self::TryTell => "try_tell",
            Self::TryTellFull => "try_tell_full",
            Self::QuietActor => "quiet_actor",
            Self::TellWithAsks => "tell_with_asks",
            Self::TellAfterBurst => "tell_after_burst",
            Self::Savina(program) => program.name(),
            Self::RemoteTell => "remote_tell",
            Self::RemoteTell1k => "remote_tell_1k",
            Self::RemoteAsk => "remote_ask",
            Self::RemoteAsk64 => "remote_ask_64",
            Self::Raft1 => "raft_1",
            Self::Raft64 => "raft_64",
            Self::Raft1024 => "raft_1024",
            Self::RaftFsync => "raft_fsync",
            Self::RaftFsync64 => "raft_fsync_64",
            Self::RaftTls => "raft_tls",
            Self::RaftTls64 => "raft_tls_64",
            Self::KvPut => "kv_put",
            Self::KvGet => "kv_get",
            Self::KvPutConns => "kv_put_conns",
            Self::KvGetConns => "kv_get_conns",
            Self::Failover => "failover_ms",
            Self::Calls(policy, tasks) => policy.names()[tasks as usize],
        }
    }

    /// Returns a one-line description for help text and table headings.
    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::Tell1To1 => "one task tells one actor",
            Self::Tell4To1 => "four tasks tell one actor",
            Self::Ask => "one task asks one actor, one request in flight",
            Self::AskUntimed => "like `ask`, without a timeout where it is optional",
            Self::PingPong => "two actors exchange messages",
            Self::Spawn => "spawn an actor and ask it once",
            Self::Memory => "an idle actor that has handled one message",
            Self::TryTell => "p99 of a send that must not wait, beside 16 busy threads that send",
            Self::TryTellFull => "like `try_tell`, with a full mailbox",
            Self::QuietActor => "p99 from a send to its handler, beside eight saturated actors",
            Self::TellWithAsks => "like `tell_1to1`, with one ask for every 10,000 tells",
            Self::TellAfterBurst => "like `tell_with_asks`, after a burst from 16 threads",
            Self::Savina(program) => program.title(),
            Self::RemoteTell => "one task tells an actor in another process",
            Self::RemoteTell1k => "like `remote_tell`, with a 1,000-character string",
            Self::RemoteAsk => "one task asks an actor in another process, one request in flight",
            Self::RemoteAsk64 => "like `remote_ask`, with 64 requests in flight",
            Self::Raft1 => "one task proposes commands to a three-node replicated log",
            Self::Raft64 => "like `raft_1`, with 64 tasks",
            Self::Raft1024 => "like `raft_1`, with 1,024 tasks",
            Self::RaftFsync => "like `raft_1`, with one file per node",
            Self::RaftFsync64 => "like `raft_fsync`, with 64 tasks",
            Self::RaftTls => "like `raft_1`, with one process per node, over TLS",
            Self::RaftTls64 => "like `raft_tls`, with 64 tasks",
            Self::KvPut => "64 clients on one connection write 256 bytes to three synced replicas",
            Self::KvGet => "like `kv_put`, with linearizable reads",
            Self::KvPutConns => "like `kv_put`, with one connection per client",
            Self::KvGetConns => "like `kv_get`, with one connection per client",
            Self::Failover => "time to elect a new leader in a three-node cluster",
            Self::Calls(policy, _) => policy.title(),
        }
    }

    /// Returns the quantity that this scenario measures.
    pub(crate) fn metric(self) -> Metric {
        match self {
            Self::Tell1To1
            | Self::Tell4To1
            | Self::TellWithAsks
            | Self::TellAfterBurst
            | Self::Ask
            | Self::AskUntimed
            | Self::PingPong
            | Self::RemoteTell
            | Self::RemoteTell1k
            | Self::RemoteAsk
            | Self::RemoteAsk64 => Metric::TimePerMessage,
            Self::Raft1
            | Self::Raft64
            | Self::Raft1024
            | Self::RaftFsync
            | Self::RaftFsync64
            | Self::RaftTls
            | Self::RaftTls64
            | Self::KvPut
            | Self::KvGet
            | Self::KvPutConns
            | Self::KvGetConns => Metric::TimePerCommand,
            Self::Failover => Metric::TimePerElection,
            Self::TryTell | Self::TryTellFull | Self::QuietActor => Metric::TailLatency,
            Self::Savina(_) => Metric::TimePerProgram,
            Self::Spawn => Metric::TimePerActor,
            Self::Memory => Metric::BytesPerActor,
            Self::Calls(..) => Metric::TimePerCall,
        }
    }

    /// Returns the default size of one round. `memory_actors` is the size for `Memory`.
    pub(crate) fn load(self, memory_actors: u64) -> Load {
        Load(match self {
            Self::Tell1To1 | Self::Tell4To1 | Self::Calls(..) => 2_000_000,
            Self::Ask | Self::AskUntimed | Self::PingPong => 1_000_000,
            Self::TellWithAsks | Self::TellAfterBurst => 2_000_000,
            Self::RemoteTell => 1_000_000,
            Self::RemoteTell1k | Self::RemoteAsk64 => 200_000,
            Self::RemoteAsk => 20_000,
            Self::Raft1 => 50_000,
            Self::Raft64 => 500_000,
            Self::Raft1024 => 1_000_000,
            Self::RaftFsync => 500,
            Self::RaftFsync64 => 20_000,
            Self::RaftTls => 20_000,
            Self::RaftTls64 => 200_000,
            Self::KvPut | Self::KvGet | Self::KvPutConns | Self::KvGetConns => 50_000,
            Self::Failover => 40_000,
            Self::Spawn => 50_000,
            Self::Memory => memory_actors,
            Self::TryTell | Self::TryTellFull | Self::QuietActor => 5_000,
            Self::Savina(program) => program.size(),
        })
    }

    /// Returns the size of one round in a smoke test of `messages`.
    pub(crate) fn smoke_test_load(self, messages: Load) -> Load {
        match self {
            Self::Savina(program) => Load(program.smoke_test_size()),
            _ => messages,
        }
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The size of one round: the messages `0..count`, `count` actors, or the size of a program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Load(u64);

impl Load {
    /// Returns `None` unless `count` is positive and even. `pingpong` splits it between two actors.
    pub(crate) fn new(count: u64) -> Option<Self> {
        (count > 0 && count.is_multiple_of(2)).then_some(Self(count))
    }

    /// Limits the load to `count`, for systems too slow to run a full round in reasonable time.
    #[cfg(feature = "compare")]
    pub(crate) fn capped_at(self, count: u64) -> Self {
        Self(self.0.min(count))
    }

    /// Returns the number of messages or actors.
    pub(crate) fn count(self) -> u64 {
        self.0
    }

    /// Returns the message values. Each message carries its own index.
    pub(crate) fn values(self) -> std::ops::Range<u64> {
        0..self.0
    }

    /// Splits the message values into `senders` contiguous ranges.
    pub(crate) fn split(self, senders: u64) -> impl Iterator<Item = std::ops::Range<u64>> {
        (0..senders).map(move |n| self.0 * n / senders..self.0 * (n + 1) / senders)
    }

    /// Returns the sum of all message values.
    pub(crate) fn sum(self) -> u64 {
        self.0 * self.0.saturating_sub(1) / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn load_must_be_positive_and_even() {
        assert_eq!(Load::new(2).map(Load::count), Some(2));
        assert_eq!([Load::new(0), Load::new(3)], [None, None]);
    }

    #[test]
    fn scenarios_are_unique() {
        for (index, scenario) in ALL.iter().enumerate() {
            assert!(!ALL[..index].contains(scenario), "{scenario}");
        }
        assert!(ALL.contains(&Scenario::Calls(Policy::Pipeline5, Tasks::Eight)));
    }

    #[test]
    fn scenario_name_is_the_same_in_cli_and_output() {
        for scenario in Scenario::all() {
            let value = scenario.to_possible_value().expect("no scenario is hidden");
            assert_eq!(value.get_name(), scenario.name());
        }
    }
}
