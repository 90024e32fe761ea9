//! What is measured: the scenarios, and how much work each of them is.

use std::fmt;

use clap::ValueEnum;
use clap::builder::PossibleValue;

use crate::policy::{Policy, Tasks};

/// One kind of work that every system does in the same way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scenario {
    /// One task tells one actor.
    Tell1To1,
    /// Four tasks tell one actor.
    Tell4To1,
    /// One task asks one actor, one question at a time.
    Ask,
    /// As `Ask`, without a time-out where a system can do without one.
    AskUntimed,
    /// Two actors tell each other, each message sent when the one before it is handled.
    PingPong,
    /// Actors are started one after another, and each is asked once.
    Spawn,
    /// What an idle actor occupies once it has handled one message.
    Memory,
    /// One task tells an actor in another process.
    RemoteTell,
    /// As `RemoteTell`, with a text of 1,000 characters.
    RemoteTell1k,
    /// One task asks an actor in another process, one question at a time.
    RemoteAsk,
    /// As `RemoteAsk`, with 64 questions at a time.
    RemoteAsk64,
    /// One task has commands carried out by a replicated log of three nodes in one process.
    Raft1,
    /// As `Raft1`, with 64 tasks.
    Raft64,
    /// As `Raft1`, with 1,024 tasks.
    Raft1024,
    /// As `Raft1`, where each node writes to a file of its own.
    RaftFsync,
    /// As `RaftFsync`, with 64 tasks.
    RaftFsync64,
    /// As `Raft1`, where each node is a process, and they talk over TLS.
    RaftTls,
    /// As `RaftTls`, with 64 tasks.
    RaftTls64,
    /// A log is without a leader, since that has died.
    Failover,
    /// Tasks make calls through one policy, or several.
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

/// Those between processes, where they are built.
const REMOTE_SCENARIOS: &[Scenario] = match cfg!(feature = "nodes") {
    true => &[
        Scenario::RemoteTell,
        Scenario::RemoteTell1k,
        Scenario::RemoteAsk,
        Scenario::RemoteAsk64,
    ],
    false => &[],
};

/// Those of replicated logs, where they are built.
const LOG_SCENARIOS: &[Scenario] = match (cfg!(feature = "logs"), cfg!(feature = "log-nodes")) {
    (_, true) => &[
        Scenario::Raft1,
        Scenario::Raft64,
        Scenario::Raft1024,
        Scenario::RaftFsync,
        Scenario::RaftFsync64,
        Scenario::RaftTls,
        Scenario::RaftTls64,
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

/// All but the calls.
const NON_POLICY_COUNT: usize =
    ACTOR_SCENARIOS.len() + REMOTE_SCENARIOS.len() + LOG_SCENARIOS.len();

const ALL: [Scenario; NON_POLICY_COUNT + 24] = {
    let mut all = [Scenario::Memory; NON_POLICY_COUNT + 24];
    let mut index = 0;
    while index < all.len() {
        all[index] = if index < ACTOR_SCENARIOS.len() {
            ACTOR_SCENARIOS[index]
        } else if index < ACTOR_SCENARIOS.len() + REMOTE_SCENARIOS.len() {
            REMOTE_SCENARIOS[index - ACTOR_SCENARIOS.len()]
        } else if index < NON_POLICY_COUNT {
            LOG_SCENARIOS[index - ACTOR_SCENARIOS.len() - REMOTE_SCENARIOS.len()]
        } else {
            let number = index - NON_POLICY_COUNT;
            Scenario::Calls(Policy::ALL[number / 3], Tasks::ALL[number % 3])
        };
        index += 1;
    }
    all
};

impl ValueEnum for Scenario {
    fn value_variants<'a>() -> &'a [Self] {
        &ALL
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        Some(PossibleValue::new(self.name()).help(self.title()))
    }
}

/// What a scenario's figures are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Metric {
    /// Nanoseconds for each message; a table also shows messages a second.
    TimePerMessage,
    /// Nanoseconds for each call; a table also shows calls a second.
    TimePerCall,
    /// Nanoseconds for each command; a table also shows commands a second.
    TimePerCommand,
    /// Nanoseconds until there is a leader again.
    TimePerElection,
    /// Nanoseconds for each actor.
    TimePerActor,
    /// Bytes for each actor.
    BytesPerActor,
}

impl Scenario {
    /// Whether the actor is in another process.
    #[cfg(test)]
    pub(crate) fn is_remote(self) -> bool {
        REMOTE_SCENARIOS.contains(&self)
    }

    /// Whether it is of replicated logs.
    #[cfg(test)]
    pub(crate) fn is_log(self) -> bool {
        LOG_SCENARIOS.contains(&self)
    }

    /// Every scenario, in the order in which they run.
    pub(crate) fn all() -> &'static [Self] {
        &ALL
    }

    /// The name on the command line and in the output.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Tell1To1 => "tell_1to1",
            Self::Tell4To1 => "tell_4to1",
            Self::Ask => "ask",
            Self::AskUntimed => "ask_untimed",
            Self::PingPong => "pingpong",
            Self::Spawn => "spawn",
            Self::Memory => "memory",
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
            Self::Failover => "failover_ms",
            Self::Calls(policy, tasks) => policy.names()[tasks as usize],
        }
    }

    /// One line that says what is done.
    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::Tell1To1 => "one task tells one actor",
            Self::Tell4To1 => "four tasks tell one actor",
            Self::Ask => "one task asks one actor, one question at a time",
            Self::AskUntimed => "as `ask`, without a time-out where that can be left out",
            Self::PingPong => "two actors tell each other",
            Self::Spawn => "an actor is started and asked once",
            Self::Memory => "an idle actor that has handled one message",
            Self::RemoteTell => "one task tells an actor in another process",
            Self::RemoteTell1k => "as `remote_tell`, with a text of 1,000 characters",
            Self::RemoteAsk => "one task asks an actor in another process, one question at a time",
            Self::RemoteAsk64 => "as `remote_ask`, with 64 questions at a time",
            Self::Raft1 => "one task has commands carried out by a log of three nodes",
            Self::Raft64 => "as `raft_1`, with 64 tasks",
            Self::Raft1024 => "as `raft_1`, with 1,024 tasks",
            Self::RaftFsync => "as `raft_1`, with a file for each node",
            Self::RaftFsync64 => "as `raft_fsync`, with 64 tasks",
            Self::RaftTls => "as `raft_1`, with a process for each node, over TLS",
            Self::RaftTls64 => "as `raft_tls`, with 64 tasks",
            Self::Failover => "the leader of three nodes dies, and another one takes over",
            Self::Calls(policy, _) => policy.title(),
        }
    }

    /// What its figures are.
    pub(crate) fn metric(self) -> Metric {
        match self {
            Self::Tell1To1
            | Self::Tell4To1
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
            | Self::RaftTls64 => Metric::TimePerCommand,
            Self::Failover => Metric::TimePerElection,
            Self::Spawn => Metric::TimePerActor,
            Self::Memory => Metric::BytesPerActor,
            Self::Calls(..) => Metric::TimePerCall,
        }
    }

    /// How much work one round is, for a system whose memory is measured over `crowd` actors.
    pub(crate) fn load(self, memory_actors: u64) -> Load {
        Load(match self {
            Self::Tell1To1 | Self::Tell4To1 | Self::Calls(..) => 2_000_000,
            Self::Ask | Self::AskUntimed | Self::PingPong => 1_000_000,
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
            Self::Failover => 40_000,
            Self::Spawn => 50_000,
            Self::Memory => memory_actors,
        })
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The work of one round: the messages `0..count`, or as many actors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Load(u64);

impl Load {
    /// So many, if each of the two players of `pingpong` can have its half.
    pub(crate) fn new(count: u64) -> Option<Self> {
        (count > 0 && count.is_multiple_of(2)).then_some(Self(count))
    }

    /// This, or so many where it is more: for what could not do all of it in a round's time.
    #[cfg(feature = "compare")]
    pub(crate) fn capped_at(self, count: u64) -> Self {
        Self(self.0.min(count))
    }

    /// How many messages, or actors.
    pub(crate) fn count(self) -> u64 {
        self.0
    }

    /// The messages, each of which carries its own number.
    pub(crate) fn values(self) -> std::ops::Range<u64> {
        0..self.0
    }

    /// The messages dealt out to `senders`, each of which gets a run of them.
    pub(crate) fn split(self, senders: u64) -> impl Iterator<Item = std::ops::Range<u64>> {
        (0..senders).map(move |n| self.0 * n / senders..self.0 * (n + 1) / senders)
    }

    /// What the numbers of all messages add up to.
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
