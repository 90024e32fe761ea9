//! [`Replicas`]: a log that openraft keeps, in one thread.

mod storage;
mod wires;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io::Cursor;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use greenroom::System;
use greenroom::testkit::{self, Cluster};
use greenroom_machine::NodeName;
use greenroom_protocols::journal::{Journals, MemoryStorage};
use greenroom_protocols::log::openraft::{Openraft, StateMachine};
use greenroom_protocols::log::{Application, Duty, Log, LogId, ProposeError};
use openraft::storage::RaftStateMachine;
use openraft::testing::{self, StoreBuilder, Suite};
use openraft::{
    Config, Entry, EntryPayload, Raft, RaftSnapshotBuilder, SnapshotPolicy, StorageError,
};
use tokio::time::sleep;

use self::storage::MemoryLog;
use self::wires::Wires;
use super::conforms::{Engine, Three, conforms};
use super::members::{Command, Registers};

openraft::declare_raft_types!(pub(crate) Types: D = Bytes, R = Bytes);

/// Three replicas, whose numbers are 1 to 3.
struct Replicas<A: Application> {
    system: System,
    journals: Journals,
    wires: Wires<A>,
    /// Of each replica, in its last life.
    logs: RefCell<Vec<(Log<A>, MemoryLog)>>,
}

impl<A: Application> Replicas<A> {
    async fn start(system: &System) -> Self {
        let journals = Journals::open(system, "journals", MemoryStorage::default()).await;
        let replicas = Self {
            system: system.clone(),
            journals: journals.expect("it opens"),
            wires: Wires::default(),
            logs: RefCell::default(),
        };
        for id in 1..=3 {
            let kept = MemoryLog::default();
            let log = replicas.begin(id, format!("replica-{id}"), &kept).await;
            replicas.logs.borrow_mut().push((log, kept));
            // In virtual time all would want to lead at once, again and again: their clocks tick
            // every 75 ms, and each draws the time of its elections only once.
            sleep(Duration::from_millis(25)).await;
        }
        let (first, _) = replicas.wires.of(2).reach(1).expect("it is there");
        let founded = first.initialize(BTreeSet::from([1, 2, 3])).await;
        founded.expect("it is new");
        replicas
    }

    /// Begins a life of a replica, with what it has kept.
    async fn begin(&self, id: u64, name: String, kept: &MemoryLog) -> Log<A> {
        let config = Arc::new(Config {
            snapshot_policy: SnapshotPolicy::LogsSinceLast(20),
            max_in_snapshot_log_to_keep: 0,
            ..Config::default()
        });
        let machine = StateMachine::open(&self.system, name, self.journals.journal(id)).await;
        let machine = machine.expect("the journal is its own");
        let (network, log) = (self.wires.of(id), kept.clone());
        let raft = Raft::new(id, config, network.clone(), log, machine.clone()).await;
        let raft = raft.expect("it begins");
        let forward = move |leader, request| {
            let replica = network.reach(leader);
            async move {
                let (_, replica) = replica.map_err(|_| ProposeError::NoLeader)?;
                replica.serve(request).await
            }
        };
        let replica = Openraft::new(raft.clone(), machine, LogId(7), forward);
        self.wires.add(id, raft, replica.clone());
        Log::on(replica)
    }
}

impl<A: Application> Three<A> for Replicas<A> {
    fn name(&self, at: usize) -> NodeName {
        (at + 1).to_string().parse().expect("a name")
    }

    fn log(&self, at: usize) -> Log<A> {
        self.logs.borrow()[at].0.clone()
    }

    fn system(&self, _: usize) -> System {
        self.system.clone()
    }

    async fn restart(&self, at: usize) {
        let id = at as u64 + 1;
        let (raft, _) = self.wires.of(id).reach(id).expect("it is there");
        raft.shutdown().await.expect("it ends");
        // Its worker task drops the state machine, and with it the claim on the journal.
        sleep(Duration::from_millis(1)).await;
        let kept = self.logs.borrow()[at].1.clone();
        let name = format!("replica-{id}-again");
        let log = self.begin(id, name, &kept).await;
        self.logs.borrow_mut()[at].0 = log;
    }

    fn part(&self, at: usize) {
        self.wires.cut(at as u64 + 1);
    }

    fn heal(&self) {
        self.wires.mend();
    }
}

/// Its replicas are at one node, and have a network of their own.
struct OnOpenraft;

impl Engine for OnOpenraft {
    async fn start<A: Application>(cluster: &Cluster) -> impl Three<A> {
        let system = cluster.start("all", async |system, _| system).await;
        Replicas::start(&system).await
    }
}

#[test]
fn openraft_conforms() {
    conforms::<OnOpenraft>();
}

#[test]
fn a_witness_is_refused() {
    testkit::run(1, async |system| {
        let replicas: Replicas<Registers> = Replicas::start(&system).await;
        let duties = [Duty::Voter, Duty::Voter, Duty::Witness];
        let members = duties
            .into_iter()
            .enumerate()
            .map(|(at, duty)| (replicas.name(at), duty));
        let refused = replicas.log(0).change(members.collect()).await;
        assert!(
            matches!(refused, Err(ProposeError::Members(_))),
            "{refused:?}"
        );
    });
}

#[test]
fn a_fatal_error_ends_the_leadership() {
    crate::fatal::run(1, async |system| {
        let replicas: Replicas<Registers> = Replicas::start(&system).await;
        let has_leader = || (0..3).any(|at| replicas.log(at).leadership().is_some());
        sleep(Duration::from_secs(3)).await;
        assert!(has_leader());
        system.fail(greenroom::Failure::message("the disk is full"));
        sleep(Duration::from_secs(3)).await;
        assert!(!has_leader());
    });
}

fn add(index: u64, number: u64) -> Entry<Types> {
    let command = greenroom::codec::encode(1, &Command::Add(1, number));
    Entry {
        log_id: testing::log_id(1, 1, index),
        payload: EntryPayload::Normal(command.expect("it has a form").into()),
    }
}

#[test]
fn a_state_machine_begins_with_its_last_snapshot() {
    testkit::run(1, async |system| {
        let journals = Journals::open(&system, "journals", MemoryStorage::default()).await;
        let journal = journals.expect("it opens").journal(1);
        let first = StateMachine::open(&system, "first", journal.clone()).await;
        let mut first: Machine = first.expect("the journal is empty");
        first.apply([add(1, 7)]).await.expect("it is applied");
        let mut snapshot = first.get_snapshot_builder().await;
        snapshot.build_snapshot().await.expect("it is written");
        first.apply([add(2, 90)]).await.expect("it is applied");

        drop(first);
        let second = StateMachine::open(&system, "second", journal).await;
        let mut second: Machine = second.expect("the journal is its own");
        let (last, _) = second.applied_state().await.expect("it is known");
        assert_eq!(last, Some(testing::log_id(1, 1, 1)));
        let answers = second.apply([add(2, 1)]).await.expect("it is applied");
        let answer: Result<&[u8], ProposeError> = postcard::from_bytes(&answers[0]).unwrap();
        assert_eq!(answer.unwrap(), greenroom::codec::encode(1, &8).unwrap());
    });
}

struct Stores;

type Machine = StateMachine<Registers, Types>;

impl StoreBuilder<Types, MemoryLog, Machine, System> for Stores {
    async fn build(&self) -> Result<(System, MemoryLog, Machine), StorageError<u64>> {
        let system = System::builder("stores").build();
        let journals = Journals::open(&system, "journals", MemoryStorage::default()).await;
        let journal = journals.expect("it opens").journal(1);
        let machine = StateMachine::open(&system, "machine", journal).await;
        let machine = machine.expect("the journal is empty");
        Ok((system, MemoryLog::default(), machine))
    }
}

/// Not all of it: most is for logs, and waits by the clock of the wall for them.
#[test]
fn the_state_machine_does_what_openraft_wants_of_one() {
    type Wanted = Suite<Types, MemoryLog, Machine, Stores, System>;
    let wanted = async |_| {
        let (_system, log, machine) = Stores.build().await?;
        Wanted::last_applied_state(log, machine).await?;
        let (_system, log, machine) = Stores.build().await?;
        Wanted::apply_multiple(log, machine).await?;
        let (_system, log, machine) = Stores.build().await?;
        Wanted::snapshot_meta(log, machine).await?;
        Wanted::transfer_snapshot(&Stores).await
    };
    testkit::run(1, wanted).expect("it does");
}
