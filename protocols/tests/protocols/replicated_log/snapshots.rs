//! Snapshots that are taken off the replica's actor, and states that exceed a message or a write.

use std::io;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{join_all, select_all};
use greenroom::System;
use greenroom::codec::CodecError;
use greenroom::testkit::MemoryNetwork;
use greenroom_protocols::journal::{
    Journal, JournalExt, JournalStore, MemoryDisk, MemoryStorage, Storage, WriteBatch,
};
use greenroom_protocols::replicated_log::{
    KeyValue, KvCommand, MemberKind, ProposeError, RaftConfig, RaftStatus, ReplicaId,
    ReplicatedLog, ReplicatedLogExt, SnapshotReader, StateMachine,
};
use greenroom_support::wait::Wait;
use serde::{Deserialize, Serialize, Serializer};
use tokio::sync::Semaphore;
use tokio::time::{advance, pause, resume, sleep, timeout};

use super::support::{NODES, start_node, start_sole_node};
use crate::storage_wrapper::Threaded;

const WAIT: Wait = Wait::DEFAULT.every(Duration::from_millis(10));

async fn open_journal(system: &System, storage: impl Storage) -> Journal {
    let store = JournalStore::open(system, "journals", storage).await;
    store.expect("the store opens").journal(1)
}

/// Starts the replica `name` of a log of `members`, in a system of its own.
async fn start<A: StateMachine>(
    group: (&MemoryNetwork, &[&str], u64),
    name: &str,
    storage: impl Storage,
) -> (System, ReplicatedLog<A>) {
    start_with_journal(group, name, storage).await.0
}

async fn start_with_journal<A: StateMachine>(
    (network, members, snapshot_every): (&MemoryNetwork, &[&str], u64),
    name: &str,
    storage: impl Storage,
) -> (Replica<A>, Journal) {
    let system = System::new(name);
    let parse = |name: &str| name.parse().expect("valid name");
    let mut log = ReplicatedLog::builder(&start_node(&system, network, name).await, "log");
    for member in members {
        log = log.initial_member(parse(member), MemberKind::Voter, *member);
    }

    let journal = open_journal(&system, storage).await;
    // This also limits the entries that a leader keeps for a follower that is behind.
    let config = RaftConfig::default().max_uncommitted_size(8 << 20);
    let log = log.config(config).snapshot_every(snapshot_every);
    let log = log.start(&system, journal.clone());
    let log = log.await.expect("the log starts");
    ((system, log), journal)
}

async fn status<A: StateMachine>(log: &ReplicatedLog<A>) -> RaftStatus {
    let raft = log.raft_handle().expect("the log uses Raft");
    raft.status().await.expect("the replica runs")
}

/// For each test, a semaphore that counts the snapshots at the gate, and one that holds them there
/// until it is closed.
static GATES: [(Semaphore, Semaphore); 6] =
    [const { (Semaphore::const_new(0), Semaphore::const_new(0)) }; 6];

/// The gate of the state that can be forked.
const FORKED: usize = 0;

/// Opens a gate when dropped. Otherwise, the runtime of a failed test would wait for the snapshot.
struct Closed(usize);

impl Drop for Closed {
    fn drop(&mut self) {
        GATES[self.0].1.close();
    }
}

/// A count of commands that is not written to or read from a snapshot until gate number `GATE`
/// opens.
#[derive(Default, Deserialize)]
struct Gated<const GATE: usize>(u64);

/// A count of commands without a gate.
type Count = Gated<{ usize::MAX }>;

type Replica<A> = (System, ReplicatedLog<A>);

fn pass_gate(number: usize) {
    if let Some((arrived, gate)) = GATES.get(number) {
        arrived.add_permits(1);
        // This panics on the replica's actor, where it would otherwise hang the test.
        let _ = tokio::runtime::Handle::current().block_on(gate.acquire());
    }
}

impl<const GATE: usize> Serialize for Gated<GATE> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        pass_gate(GATE);
        self.0.serialize(serializer)
    }
}

impl<const GATE: usize> StateMachine for Gated<GATE> {
    type Command = String;
    type Response = u64;

    fn apply(&mut self, _: String) -> u64 {
        self.0 += 1;
        self.0
    }

    fn fork(&self) -> Option<Self> {
        (GATE == FORKED).then_some(Self(self.0))
    }

    fn read_snapshot(reader: &mut SnapshotReader<'_>) -> Result<Self, CodecError> {
        pass_gate(GATE);
        reader.read(Self::STATE_VERSION, Self::migrate_state)
    }
}

/// Starts `members`, and waits until each is in a snapshot of its first entry.
async fn start_gated<const GATE: usize>(
    members: &[&str],
) -> (Vec<Journal>, Vec<ReplicatedLog<Gated<GATE>>>) {
    let network = MemoryNetwork::default();
    let storage = || Threaded::new(MemoryStorage::default());
    let starts = members
        .iter()
        .map(|name| start_with_journal((&network, members, 1), name, storage()));
    let replicas = join_all(starts).await;
    let arrived = GATES[GATE].0.acquire_many(members.len() as u32).await;
    arrived.expect("the semaphore is open").forget();

    let replicas = replicas.into_iter();
    replicas.map(|((_, log), journal)| (journal, log)).unzip()
}

#[tokio::test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn heartbeats_and_replication_continue_while_a_state_is_serialized() {
    let gate = Closed(1);
    let (journals, logs) = start_gated::<1>(&NODES).await;

    // The blocked threads keep the clock from advancing by itself.
    let find_leader = async || {
        // This fails the test if a replica has stopped.
        join_all(logs.iter().map(status)).await;
        let leader = logs.iter().find(|log| log.leadership().is_some());
        leader.ok_or("there is no leader")
    };
    let leader = WAIT.until_ok(find_leader).await;
    pause();

    let before = status(leader).await;
    let command = String::new();
    let mut proposal = leader.propose(&command).boxed();
    let mut read = leader.read(|state| state.0).boxed();
    assert!((&mut proposal).now_or_never().is_none());

    let is_committed = async || status(leader).await.commit_index > before.last_index;
    Wait::REAL_TIME
        .until("the command commits", is_committed)
        .await;

    // Three times the longest election timeout.
    for _ in 0..300 {
        assert!((&mut read).now_or_never().is_none(), "the read must wait");

        // The journals' threads run in real time. If the clock got ahead of the leader's, it would
        // take its disk for a slow one, and step down.
        for journal in &journals {
            journal.read(0, 0..=0).await.unwrap();
        }

        advance(Duration::from_millis(10)).await;
        join_all(logs.iter().map(status)).await;
    }

    assert!(leader.leadership().is_some(), "the lease must be renewed");
    for log in &logs {
        assert_eq!(status(log).await.term, before.term);
    }

    resume();
    drop(gate);
    assert_eq!(read.await, Ok(1), "the read must see the committed command");
    assert_eq!(proposal.await, Ok(1));
}

#[tokio::test]
async fn commands_are_applied_while_a_fork_is_serialized() {
    let _gate = Closed(FORKED);
    let (_, logs) = start_gated::<FORKED>(&["ann"]).await;
    for count in 1..5 {
        assert_eq!(logs[0].propose(&String::new()).await, Ok(count));
        assert_eq!(logs[0].read(|state| state.0).await, Ok(count));
    }
}

#[tokio::test]
async fn commands_that_wait_for_a_snapshot_are_limited() {
    let _gate = Closed(2);
    let (_, logs) = start_gated::<2>(&["ann"]).await;
    pause();

    let log = &logs[0];
    let command = "x".repeat(1_000_000);
    let first = status(log).await.commit_index;
    for accepted in 1..=68 {
        let client = log.clone();
        let command = command.clone();
        tokio::spawn(async move { client.propose(&command).await });

        let is_committed = async || status(log).await.commit_index >= first + accepted;
        Wait::REAL_TIME
            .until("the command commits", is_committed)
            .await;
    }

    resume();
    assert_eq!(log.propose(&command).await, Err(ProposeError::Overloaded));
    assert_eq!(status(log).await.last_index, first + 68);
}

fn put(key: u8) -> KvCommand {
    KvCommand::Put(key.to_string(), vec![key; 1_000_000])
}

async fn assert_has_keys(log: &ReplicatedLog<KeyValue>, count: u8) {
    let has_keys = move |kv: &KeyValue| {
        let value = |key: u8| kv.get(&key.to_string()).map(|entry| &entry.value);
        (0..count).all(|key| value(key) == Some(&vec![key; 1_000_000]))
    };

    for _ in 0..20 {
        if let Ok(has_keys) = log.read(has_keys).await {
            return assert!(has_keys);
        }
    }

    panic!("the replica must catch up");
}

/// After 40 MB, the first commands have been evicted from memory, but none has been compacted.
#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn lagging_follower_gets_evicted_commands_from_the_journal() {
    let network = MemoryNetwork::default();
    let disks = NODES.map(|_| MemoryDisk::default());
    let start = |index: usize| {
        let storage = MemoryStorage::with_disk(&disks[index]);
        start::<KeyValue>((&network, &NODES, 10_000), NODES[index], storage)
    };

    let mut replicas = join_all([0, 1, 2].map(start)).await;
    let elections = replicas
        .iter()
        .map(|(_, log)| log.wait_for_leadership().boxed());
    let leader = select_all(elections).await.1;
    let lagging = (leader + 1) % 3;
    replicas[lagging].0.shutdown().await.unwrap();

    for key in 0..40 {
        replicas[leader]
            .1
            .propose(&put(key))
            .await
            .unwrap()
            .unwrap();
    }

    replicas[lagging] = start(lagging).await;
    assert_has_keys(&replicas[lagging].1, 40).await;
}

#[tokio::test]
async fn state_of_many_writes_is_restored_and_an_unfinished_snapshot_is_deleted() {
    const METADATA: u8 = 0;
    const SNAPSHOTS: u8 = 2;

    let disk = MemoryDisk::default();
    let start = async || {
        let system = System::new("ann");
        let journal = open_journal(&system, Threaded::new(MemoryStorage::with_disk(&disk))).await;
        let log = ReplicatedLog::builder(&start_sole_node(&system, "ann").await, "log");
        let log = log.initial_member("ann".parse().unwrap(), MemberKind::Voter, "");
        let log = log.snapshot_every(11).start(&system, journal.clone()).await;
        let log: ReplicatedLog<KeyValue> = log.unwrap();
        log.wait_for_leadership().await.unwrap();

        (system, journal, log)
    };

    let (system, journal, log) = start().await;
    log.read(|_| ()).await.unwrap();
    let header = async || journal.read(METADATA, 0..=0).await.unwrap();
    let without_snapshot = header().await;

    for key in 0..10 {
        log.propose(&put(key)).await.unwrap().unwrap();
    }

    let has_snapshot = async || header().await != without_snapshot;
    WAIT.until("a snapshot is taken", has_snapshot).await;

    let unfinished = 99 << 20;
    let mut batch = WriteBatch::default();
    batch.put(SNAPSHOTS, unfinished, vec![7]);
    journal.write(batch).await.unwrap();
    system.shutdown().await.unwrap();

    let (_system, journal, log) = start().await;
    assert_has_keys(&log, 10).await;
    assert_eq!(journal.read(SNAPSHOTS, unfinished..).await, Ok(Vec::new()));
}

/// A state that reports a failure after its second command.
#[derive(Default, Serialize, Deserialize)]
struct Failing(u64);

impl StateMachine for Failing {
    type Command = ();
    type Response = ();

    fn apply(&mut self, (): ()) {
        self.0 += 1;
    }

    fn check(&self) -> io::Result<()> {
        match self.0 {
            0 | 1 => Ok(()),
            _ => Err(io::Error::other("the scratch disk is full")),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn failed_state_stops_the_replica_without_a_response() {
    let group = (&MemoryNetwork::default(), &["ann"][..], 10_000);
    let (system, log) = start::<Failing>(group, "ann", MemoryStorage::default()).await;
    assert_eq!(log.propose(&()).await, Ok(()));
    assert!(log.propose(&()).await.is_err());

    let failure = system.failed().await.to_string();
    assert!(failure.contains("the scratch disk is full"), "{failure}");
}

async fn transfer_leader<A: StateMachine>(log: &ReplicatedLog<A>, to: &ReplicaId) {
    let raft = log.raft_handle().expect("the log uses Raft");
    raft.transfer_leader(to.clone())
        .await
        .expect("the replica runs");
}

/// Starts "ann" and "bea", which take a snapshot after each command, and "cal" on `storage`.
/// Returns them once "ann" is the leader.
async fn start_with_follower<A: StateMachine>(
    network: &MemoryNetwork,
    storage: impl Storage,
    snapshot_every: u64,
) -> ([Replica<Count>; 2], Replica<A>) {
    let other = |name| start::<Count>((network, &NODES, 1), name, MemoryStorage::default());
    let follower = start::<A>((network, &NODES, snapshot_every), NODES[2], storage);
    let (first, second, follower) = tokio::join!(other(NODES[0]), other(NODES[1]), follower);
    let make_leader = async || {
        if first.1.leadership().is_some() {
            return true;
        }

        let members = status(&first.1).await.members;
        let target = members.members().next().expect("the log has members").0;
        transfer_leader(&second.1, target).await;
        transfer_leader(&follower.1, target).await;
        false
    };
    let wait = WAIT.every(Duration::from_millis(50));
    wait.until("ann is the leader", make_leader).await;

    ([first, second], follower)
}

/// Proposes `command` until a replica has applied it, and returns the response.
async fn count(log: &ReplicatedLog<Count>, command: &str) -> u64 {
    let command = command.to_owned();
    let propose = async || match log.propose(&command).await {
        Ok(count) => Ok(count),
        Err(error @ (ProposeError::Unknown | ProposeError::NoLeader)) => Err(error),
        Err(error) => panic!("the proposal failed: {error}"),
    };
    WAIT.until_ok(propose).await
}

#[tokio::test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn snapshot_from_the_leader_waits_for_the_followers_own() {
    let gate = Closed(3);
    let network = MemoryNetwork::default();
    let ([(_ann, leader), _bea], (_cal, follower)) =
        start_with_follower::<Gated<3>>(&network, Threaded::new(MemoryStorage::default()), 1).await;
    GATES[3].0.acquire().await.unwrap().forget();

    // The follower ignores the entries after about 68 of these, so only a snapshot can advance it.
    // It installs just one, which the leader can take 8 MiB later, so `ignored` must precede it.
    let large = "x".repeat(1_000_000);
    for _ in 0..72 {
        count(&leader, &large).await;
    }

    let ignored = status(&leader).await.last_index;
    let mut total = 0;

    // The leader keeps up to 32 MiB of entries for a follower that answers heartbeats.
    for _ in 0..48 {
        count(&leader, &large).await;
    }

    let receive_snapshot = async {
        while total == 0 || status(&follower).await.last_index < ignored {
            total = count(&leader, "").await;
            sleep(Duration::from_millis(50)).await;
        }
    };

    let received = timeout(Duration::from_secs(120), receive_snapshot).await;
    received.expect("the leader compacts its log and sends a snapshot");
    drop(gate);
    assert_eq!(read_count(&follower).await, total);
}

async fn read_count<const GATE: usize>(log: &ReplicatedLog<Gated<GATE>>) -> u64 {
    let read = async || match log.read(|state| state.0).await {
        Ok(count) => Ok(count),
        Err(
            error @ (ProposeError::Unknown | ProposeError::NoLeader | ProposeError::Overloaded),
        ) => Err(error),
        Err(error) => panic!("the read failed: {error}"),
    };
    WAIT.until_ok(read).await
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn follower_takes_part_in_an_election_while_it_restores_a_snapshot() {
    let gate = Closed(4);
    let network = MemoryNetwork::default();
    let disk = MemoryDisk::default();
    let ([(ann, leader), (_bea, survivor)], (cal, _)) =
        start_with_follower::<Count>(&network, MemoryStorage::with_disk(&disk), 10_000).await;
    cal.shutdown().await.unwrap();

    // After 1.5 s without progress, the leader stops keeping entries for the follower.
    for _ in 0..25 {
        count(&leader, "").await;
        sleep(Duration::from_millis(100)).await;
    }

    resume();
    let storage = Threaded::new(MemoryStorage::with_disk(&disk));
    let (_cal, follower) = start::<Gated<4>>((&network, &NODES, 10_000), NODES[2], storage).await;
    GATES[4].0.acquire().await.unwrap().forget();

    let before = status(&leader).await;
    ann.shutdown().await.unwrap();

    // An entry commits only if the follower stores it.
    let commit = async || {
        let _ = timeout(Duration::from_millis(100), survivor.propose(&String::new())).await;
        status(&survivor).await.commit_index > before.last_index
    };
    WAIT.until("an entry commits", commit).await;

    drop(gate);
    let total = count(&survivor, "").await;
    assert!(read_count(&follower).await >= total);
}

#[tokio::test]
async fn shutdown_does_not_wait_for_a_snapshot_and_loses_no_command() {
    let _gate = Closed(5);
    let network = MemoryNetwork::default();
    let disk = MemoryDisk::default();
    let group = (&network, &["ann"][..], 2);
    let storage = || Threaded::new(MemoryStorage::with_disk(&disk));
    let (system, log) = start::<Gated<5>>(group, "ann", storage()).await;
    assert_eq!(log.propose(&String::new()).await, Ok(1));

    GATES[5].0.acquire().await.unwrap().forget();
    system.shutdown().await.unwrap();
    let (_system, log) = start::<Count>(group, "ann", storage()).await;
    assert_eq!(log.read(|state| state.0).await, Ok(1));
}

/// A state whose serialization panics.
#[derive(Default, Deserialize)]
struct Panicking;

impl Serialize for Panicking {
    fn serialize<S: Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
        panic!("cannot serialize")
    }
}

impl StateMachine for Panicking {
    type Command = ();
    type Response = ();

    fn apply(&mut self, (): ()) {}
}

#[tokio::test]
async fn panic_during_a_snapshot_fails_the_system() {
    let group = (&MemoryNetwork::default(), &["ann"][..], 1);
    let (system, _log) =
        start::<Panicking>(group, "ann", Threaded::new(MemoryStorage::default())).await;
    let failure = system.failed().await.to_string();
    assert!(failure.contains("cannot serialize"), "{failure}");
}
