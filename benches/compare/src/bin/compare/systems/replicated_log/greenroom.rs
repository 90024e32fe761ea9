//! Adapter for greenroom's replicated log, with three replicas in one actor system.

use ::greenroom::System as Greenroom;
use ::greenroom::remote::Node;
use ::greenroom::replicated_log::{ReplicatedLog, StateMachine};
use ::greenroom::unstable::journal::{FileStorage, JournalStore, MemoryStorage, Storage};
use ::greenroom::unstable::replicated_log::{MemberKind, ReplicatedLogBuilder, ReplicatedLogExt};
use futures::FutureExt;
use futures::future::{select_all, try_join_all};
use serde::{Deserialize, Serialize};

use super::NODE_NAMES;
use crate::harness;
use crate::measurement::{BoxError, RoundResult};
use crate::scenario::Load;

/// A state machine that counts applied commands.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct CommandCounter(u64);

impl StateMachine for CommandCounter {
    type Command = ();
    type Response = u64;

    fn apply(&mut self, (): ()) -> u64 {
        self.0 += 1;
        self.0
    }
}

pub(in super::super) async fn commit(load: Load, clients: u64) -> RoundResult {
    commit_to(load, clients, |_| Ok(MemoryStorage::default())).await
}

/// Runs the commit benchmark with one file per node.
pub(in super::super) async fn commit_to_files(load: Load, clients: u64) -> RoundResult {
    let dir = tempfile::tempdir()?;
    let storage = |name: &str| Ok(FileStorage::open(dir.path().join(name))?);
    commit_to(load, clients, storage).await
}

async fn commit_to<S: Storage>(
    load: Load,
    clients: u64,
    storage: impl Fn(&str) -> Result<S, BoxError>,
) -> RoundResult {
    let system = Greenroom::new("bench");
    let mut replicas = Vec::new();
    let mut journals = Vec::new();
    for name in NODE_NAMES {
        let store_name = format!("journals of {name}");
        let store = JournalStore::open(&system, store_name, storage(name)?).await?;

        let node = Node::builder(name, "127.0.0.1:0").start(&system).await?;
        let mut log = ReplicatedLog::<CommandCounter>::builder(&node, "commands");
        for member in NODE_NAMES {
            log = log.initial_member(member.parse()?, MemberKind::Voter, "");
        }

        replicas.push(log);
        journals.push(store.journal(1));
    }

    // The nodes of openraft also call each other directly.
    ReplicatedLogBuilder::link_directly(&mut replicas);
    let starts = replicas.into_iter().zip(journals);
    let starts = starts.map(|(log, journal)| log.start(&system, journal));
    let logs = try_join_all(starts).await?;
    let leader = logs[wait_for_leader(&logs).await].clone();
    harness::commit(load, clients, leader, propose_all).await
}

/// Waits until one of `logs` is the leader and returns its index.
pub(super) async fn wait_for_leader(logs: &[ReplicatedLog<CommandCounter>]) -> usize {
    let elections = logs.iter().map(|log| log.wait_for_leadership().boxed());
    let (result, leader, _) = select_all(elections).await;
    result.expect("no replica stops during the election");
    leader
}

pub(super) async fn propose_all(
    log: ReplicatedLog<CommandCounter>,
    commands: u64,
) -> Result<u64, BoxError> {
    let mut applied = 0;
    for _ in 0..commands {
        applied = log.propose(&()).await?;
    }
    Ok(applied)
}
