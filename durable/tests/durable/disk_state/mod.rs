//! Replicated entities and sagas that outgrow the memory buffer of their state machine.

#[cfg(unix)]
mod files;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use greenroom::remote::{Node, NodeBuilder};
use greenroom::{System, testkit};
use greenroom_durable::EntityRuntime;
use greenroom_durable::saga::{SagaDefinition, Sagas, SagasExt, StepContext, StepError};
use greenroom_durable::store::{
    EntityStore, EntityStoreState, Owner, Rejection, ReplicatedEntityStore, Scan, ShardWrite,
};
use greenroom_protocols::journal::{JournalStore, MemoryDisk, MemoryStorage, StorageError};
use greenroom_protocols::replicated_log::{
    MemberKind, ReplicatedLog, ReplicatedLogExt, StateMachine,
};
use greenroom_protocols::sharding::Sharding;

use crate::replicas::{NODES, TestReplicas};

/// The size of a large record.
const RECORD_SIZE: usize = 64 << 10;

fn record(number: u64) -> Vec<u8> {
    number.to_be_bytes().repeat(RECORD_SIZE / 8)
}

const OWNER: Owner = Owner { epoch: 2, token: 0 };

type Records = BTreeMap<Vec<u8>, Vec<u8>>;

/// The buffer of the entities holds 42 of these.
fn value(number: u64) -> Vec<u8> {
    record(number).repeat(3)
}

/// Each key is a prefix of later ones. Every tenth is in the range of the short-lived records.
fn key(number: u64) -> Vec<u8> {
    let byte = if number.is_multiple_of(10) { 0 } else { b'k' };
    vec![byte; number as usize]
}

/// Returns the write with the sequence number `number`, which adds a record.
fn put(number: u64) -> ShardWrite {
    ShardWrite {
        entity_type: "a".into(),
        owner: OWNER,
        sequence: number,
        changes: BTreeMap::from([(key(number), Some(value(number)))]),
        ..ShardWrite::default()
    }
}

async fn read_all(store: &ReplicatedEntityStore, entity_type: &str) -> Records {
    let records = try_read_all(store, entity_type).await;
    records.expect("the store is available")
}

async fn try_read_all(
    store: &ReplicatedEntityStore,
    entity_type: &str,
) -> Result<Records, StorageError> {
    let mut records = Records::new();
    loop {
        let next = records
            .last_key_value()
            .map(|record| [&record.0[..], &[0]].concat());
        let scans = [Scan {
            shard: 0,
            keys: next.unwrap_or_default()..vec![u8::MAX],
            limit: 50,
            sequence: None,
            skip: None,
        }];

        let page = store.read(entity_type, &scans).await?.remove(0);
        records.extend(page.records);

        if !page.has_more {
            return Ok(records);
        }
    }
}

/// Starts the node and returns it with its journals on `disk`.
async fn start_node(system: &System, node: NodeBuilder, disk: &MemoryDisk) -> (Node, JournalStore) {
    let store = JournalStore::open(system, "journals", MemoryStorage::with_disk(disk)).await;
    let node = node.start(system).await.expect("the node starts");
    (node, store.expect("the store opens"))
}

async fn start_log<A: StateMachine>(
    system: &System,
    (node, store): &(Node, JournalStore),
    name: &str,
    scratch_directory: &Path,
) -> ReplicatedLog<A> {
    let log = ReplicatedLog::builder(node, name)
        .initial_member("ann".parse().expect("valid name"), MemberKind::Voter, "ann")
        .snapshot_every(20)
        .scratch_directory(scratch_directory);
    let log = log.start(system, store.journal(name)).await;
    log.expect("the log starts")
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn records_and_owners_survive_restart_and_reach_an_empty_follower() {
    testkit::run_cluster(1, async |cluster| {
        let replicas = TestReplicas::<EntityStoreState>::start(cluster).await;
        let store = ReplicatedEntityStore::new(&replicas.log(replicas.wait_for_leader().await));
        assert_eq!(store.claim("a", 1, &[(0, OWNER)]).await.unwrap(), [Ok(0)]);

        let mut model = Records::new();
        for number in 1..=200 {
            let mut write = put(number);
            // The later deletions hit records that are already in the file.
            if number % 25 == 0 {
                let keys = key(number / 2)..key(number / 2 + 3);
                let single = key(number / 25);
                model.retain(|key, _| !keys.contains(key) && *key != single);
                write.deleted_ranges.push(keys);
                write.changes.insert(single, None);
            }

            model.insert(key(number), value(number));
            let written = store.write(&[Arc::new(write)]).await;
            assert_eq!(written.unwrap(), [Ok(())]);
        }

        cluster.restart("bea").await;
        let members = NODES.map(|name| (name, MemberKind::Voter));
        let members = [&members[..], &[("dan", MemberKind::Learner)]].concat();
        replicas.add(cluster, "dan", members).await;
        while replicas.log("dan").read(|_| ()).await.is_err() {}

        for node in ["ann", "bea", "dan"] {
            let store = ReplicatedEntityStore::new(&replicas.log(node));
            assert!(read_all(&store, "a").await == model, "{node} differs");
            assert!(read_all(&store, "").await.is_empty());

            let stale = store.claim("a", 1, &[(0, Owner::default())]).await;
            assert_eq!(stale.unwrap(), [Err(Rejection::Fenced(2))]);

            let gap = store.write(&[Arc::new(put(202))]).await;
            assert_eq!(gap.unwrap(), [Err(Rejection::Gap(200))]);
        }
    });
}

#[test]
fn file_error_halts_the_replica_and_loses_no_write() {
    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("scratch");
    let disk = MemoryDisk::default();
    let latest = Rc::new(RefCell::new(None));
    testkit::run_cluster(1, async |cluster| {
        let scratch = directory.clone();
        let started = Rc::clone(&latest);
        let start = async move |system: System, node: NodeBuilder| {
            let node = start_node(&system, node, &disk).await;
            let log = start_log(&system, &node, "events", &scratch).await;
            started.replace(Some((system, ReplicatedEntityStore::new(&log))));
        };
        cluster.start("ann", start).await;

        let (system, store) = latest.take().unwrap();
        assert_eq!(store.claim("a", 1, &[(0, OWNER)]).await.unwrap(), [Ok(0)]);

        let mut count = 1;
        while store.write(&[Arc::new(put(count))]).await.is_ok() {
            count += 1;
            assert!(count < 100, "the replica should have halted");
        }

        let failure = format!("{:#}", system.failed().await);
        let expected = format!("files of the state machine in {}", directory.display());
        assert!(failure.contains(&expected), "{failure}");

        std::fs::create_dir(&directory).unwrap();
        cluster.restart("ann").await;
        let (_, store) = latest.take().unwrap();

        // The failed write was committed before it was applied.
        let expected: Records = (1..=count)
            .map(|number| (key(number), value(number)))
            .collect();
        assert!(read_all(&store, "a").await == expected);
    });
}

#[test]
fn sagas_are_deduplicated_and_keep_their_records_after_restart() {
    const SHIPMENTS: u8 = 16;

    let disk = MemoryDisk::default();
    let attempts = Arc::new(AtomicU64::new(0));
    let directory = tempfile::tempdir().unwrap();
    let latest = Rc::new(RefCell::new(None));
    testkit::run_cluster(1, async |cluster| {
        let started = Rc::clone(&latest);
        let counted = Arc::clone(&attempts);
        let start = async move |system: System, node: NodeBuilder| {
            let node = start_node(&system, node, &disk).await;
            let shards = start_log(&system, &node, "shards", directory.path()).await;
            let log = start_log(&system, &node, "sagas", directory.path()).await;
            let sharding = Sharding::builder(&node.0, "region").coordinator_log(&shards);
            let sharding = sharding.start(&system).await.unwrap();

            let counted = Arc::clone(&counted);
            let ship = move |step: StepContext<u64>| {
                counted.fetch_add(1, Ordering::Relaxed);
                step.persist_with_step(SHIPMENTS, *step.input(), record(*step.input()));
                async { Ok::<_, StepError>(()) }
            };

            let order = SagaDefinition::builder("order").retriable("ship", [], ship);
            let store = Arc::new(ReplicatedEntityStore::new(&log));
            let runtime = EntityRuntime::new(&system, &sharding, store);
            let orders = Sagas::open(&runtime, "orders", order.build().unwrap()).await;
            started.replace(Some(orders.unwrap()));
        };

        cluster.start("ann", start).await;
        for _ in 0..2 {
            let orders = latest.take().unwrap();
            for order in 0..100 {
                let outcome = orders.run(order.to_string(), order).await;
                assert_eq!(outcome.unwrap(), Ok(()));
            }

            assert_eq!(attempts.load(Ordering::Relaxed), 100);
            let shipments = orders.records(SHIPMENTS).await.unwrap();
            assert!(
                shipments
                    .into_iter()
                    .eq((0..100).map(|number| (number, record(number))))
            );

            cluster.restart("ann").await;
        }
    });
}
