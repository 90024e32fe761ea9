//! The openraft backend of the replicated log, with all replicas on one thread.

mod network;
mod storage;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io::Cursor;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use greenroom::System;
use greenroom::testkit::{self, TestCluster};
use greenroom_machine::NodeName;
use greenroom_protocols::journal::{JournalStore, MemoryStorage};
use greenroom_protocols::replicated_log::openraft::{Openraft, StateMachineAdapter};
use greenroom_protocols::replicated_log::{
    GroupId, MemberKind, ProposeError, ReplicatedLog, StateMachine,
};
use openraft::storage::RaftStateMachine;
use openraft::testing::{self, StoreBuilder, Suite};
use openraft::{
    Config, Entry, EntryPayload, Raft, RaftSnapshotBuilder, SnapshotPolicy, StorageError,
};
use tokio::time::sleep;

use self::network::TestNetwork;
use self::storage::MemoryLog;
use super::conformance::{Backend, ReplicaGroup, run_conformance_suite};
use super::support::{Command, Registers};

openraft::declare_raft_types!(pub(crate) TestTypeConfig: D = Bytes, R = Bytes);

/// Three openraft replicas with the IDs 1 to 3.
struct OpenraftReplicas<A: StateMachine> {
    system: System,
    store: JournalStore,
    network: TestNetwork<A>,
    /// The latest handle and the log storage of each replica.
    logs: RefCell<Vec<(ReplicatedLog<A>, MemoryLog)>>,
}

impl<A: StateMachine> OpenraftReplicas<A> {
    async fn start(system: &System) -> Self {
        let store = JournalStore::open(system, "journals", MemoryStorage::default()).await;
        let replicas = Self {
            system: system.clone(),
            store: store.expect("the store opens"),
            network: TestNetwork::default(),
            logs: RefCell::default(),
        };
        for id in 1..=3 {
            let log_store = MemoryLog::default();
            let log = replicas
                .start_replica(id, format!("replica-{id}"), &log_store)
                .await;
            replicas.logs.borrow_mut().push((log, log_store));
            // Staggers the starts. In virtual time, the replicas would otherwise split the vote
            // forever: they tick every 75 ms, and each draws its election timeout only once.
            sleep(Duration::from_millis(25)).await;
        }
        let (first, _) = replicas
            .network
            .endpoint(2)
            .connect(1)
            .expect("replica 1 is reachable");
        let initialized = first.initialize(BTreeSet::from([1, 2, 3])).await;
        initialized.expect("the group is not initialized yet");
        replicas
    }

    /// Starts a replica from its persisted state.
    async fn start_replica(
        &self,
        id: u64,
        name: String,
        log_store: &MemoryLog,
    ) -> ReplicatedLog<A> {
        let config = Arc::new(Config {
            snapshot_policy: SnapshotPolicy::LogsSinceLast(20),
            max_in_snapshot_log_to_keep: 0,
            ..Config::default()
        });
        let state_machine =
            StateMachineAdapter::open(&self.system, name, self.store.journal(id)).await;
        let state_machine = state_machine.expect("the state machine opens");
        let (network, log) = (self.network.endpoint(id), log_store.clone());
        let raft = Raft::new(id, config, network.clone(), log, state_machine.clone()).await;
        let raft = raft.expect("openraft starts");
        let forward = move |leader, request| {
            let replica = network.connect(leader);
            async move {
                let (_, replica) = replica.map_err(|_| ProposeError::NoLeader)?;
                replica.serve(request).await
            }
        };
        let replica = Openraft::new(raft.clone(), state_machine, GroupId(7), forward);
        self.network.add(id, raft, replica.clone());
        ReplicatedLog::from_backend(replica)
    }
}

impl<A: StateMachine> ReplicaGroup<A> for OpenraftReplicas<A> {
    fn name(&self, index: usize) -> NodeName {
        (index + 1).to_string().parse().expect("valid name")
    }

    fn log(&self, index: usize) -> ReplicatedLog<A> {
        self.logs.borrow()[index].0.clone()
    }

    fn system(&self, _: usize) -> System {
        self.system.clone()
    }

    async fn restart(&self, index: usize) {
        let id = index as u64 + 1;
        let (raft, _) = self.network.endpoint(id).connect(id).expect("reachable");
        raft.shutdown().await.expect("openraft shuts down");
        // Lets openraft's worker task drop the state machine, which releases the journal.
        sleep(Duration::from_millis(1)).await;
        let log_store = self.logs.borrow()[index].1.clone();
        let name = format!("replica-{id}-again");
        let log = self.start_replica(id, name, &log_store).await;
        self.logs.borrow_mut()[index].0 = log;
    }

    fn isolate(&self, index: usize) {
        self.network.isolate(index as u64 + 1);
    }

    fn heal(&self) {
        self.network.heal();
    }
}

/// A backend whose replicas all run on one node and communicate through a `TestNetwork`.
struct OpenraftBackend;

impl Backend for OpenraftBackend {
    async fn start<A: StateMachine>(cluster: &TestCluster) -> impl ReplicaGroup<A> {
        let system = cluster.start("all", async |system, _| system).await;
        OpenraftReplicas::start(&system).await
    }
}

#[test]
fn openraft_passes_conformance_suite() {
    run_conformance_suite::<OpenraftBackend>();
}

#[test]
fn witness_member_is_rejected() {
    testkit::run(1, async |system| {
        let replicas: OpenraftReplicas<Registers> = OpenraftReplicas::start(&system).await;
        let kinds = [MemberKind::Voter, MemberKind::Voter, MemberKind::Witness];
        let members = kinds
            .into_iter()
            .enumerate()
            .map(|(index, kind)| (replicas.name(index), kind));
        let result = replicas.log(0).change_membership(members.collect()).await;
        assert!(
            matches!(result, Err(ProposeError::MembershipChange(_))),
            "{result:?}"
        );
    });
}

#[test]
fn a_fatal_error_ends_the_leadership() {
    crate::fatal::run(1, async |system| {
        let replicas: OpenraftReplicas<Registers> = OpenraftReplicas::start(&system).await;
        let has_leader = || (0..3).any(|index| replicas.log(index).leadership().is_some());
        sleep(Duration::from_secs(3)).await;
        assert!(has_leader());
        system.fail(greenroom::Failure::message("the disk is full"));
        sleep(Duration::from_secs(3)).await;
        assert!(!has_leader());
    });
}

fn add_entry(index: u64, amount: u64) -> Entry<TestTypeConfig> {
    let command = greenroom::codec::encode(1, &Command::Add(1, amount));
    Entry {
        log_id: testing::log_id(1, 1, index),
        payload: EntryPayload::Normal(command.expect("the command encodes").into()),
    }
}

#[test]
fn state_machine_restarts_from_its_last_snapshot() {
    testkit::run(1, async |system| {
        let store = JournalStore::open(&system, "journals", MemoryStorage::default()).await;
        let journal = store.expect("the store opens").journal(1);
        let first = StateMachineAdapter::open(&system, "first", journal.clone()).await;
        let mut first: TestStateMachine = first.expect("the journal is empty");
        first
            .apply([add_entry(1, 7)])
            .await
            .expect("apply succeeds");
        let mut builder = first.get_snapshot_builder().await;
        builder
            .build_snapshot()
            .await
            .expect("the snapshot is written");
        first
            .apply([add_entry(2, 90)])
            .await
            .expect("apply succeeds");

        drop(first);
        let second = StateMachineAdapter::open(&system, "second", journal).await;
        let mut second: TestStateMachine = second.expect("the state machine reopens");
        let (last, _) = second.applied_state().await.expect("the state is readable");
        assert_eq!(last, Some(testing::log_id(1, 1, 1)));
        let responses = second
            .apply([add_entry(2, 1)])
            .await
            .expect("apply succeeds");
        let response: Result<&[u8], ProposeError> = postcard::from_bytes(&responses[0]).unwrap();
        assert_eq!(response.unwrap(), greenroom::codec::encode(1, &8).unwrap());
    });
}

struct TestStoreBuilder;

type TestStateMachine = StateMachineAdapter<Registers, TestTypeConfig>;

impl StoreBuilder<TestTypeConfig, MemoryLog, TestStateMachine, System> for TestStoreBuilder {
    async fn build(&self) -> Result<(System, MemoryLog, TestStateMachine), StorageError<u64>> {
        let system = System::builder("stores").build();
        let store = JournalStore::open(&system, "journals", MemoryStorage::default()).await;
        let journal = store.expect("the store opens").journal(1);
        let state_machine = StateMachineAdapter::open(&system, "machine", journal).await;
        let state_machine = state_machine.expect("the journal is empty");
        Ok((system, MemoryLog::default(), state_machine))
    }
}

/// Runs only part of the suite: most of it tests log storage and waits in wall-clock time.
#[test]
fn state_machine_passes_openraft_storage_suite() {
    type OpenraftSuite =
        Suite<TestTypeConfig, MemoryLog, TestStateMachine, TestStoreBuilder, System>;
    let suite = async |_| {
        let (_system, log, state_machine) = TestStoreBuilder.build().await?;
        OpenraftSuite::last_applied_state(log, state_machine).await?;
        let (_system, log, state_machine) = TestStoreBuilder.build().await?;
        OpenraftSuite::apply_multiple(log, state_machine).await?;
        let (_system, log, state_machine) = TestStoreBuilder.build().await?;
        OpenraftSuite::snapshot_meta(log, state_machine).await?;
        OpenraftSuite::transfer_snapshot(&TestStoreBuilder).await
    };
    testkit::run(1, suite).expect("the storage suite passes");
}
