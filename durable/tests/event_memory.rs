//! Checks that replicas keep their events out of memory. It measures the whole process, so it has
//! a binary of its own.
//!
//! `GREENROOM_SOAK_EVENTS` and `GREENROOM_SOAK_EVENT_SIZE` set the number of events and their size
//! in bytes. With `--nocapture`, it prints the memory in use as the store grows.

#![cfg(target_os = "linux")]
#![allow(clippy::print_stdout, reason = "the figures are for the reader")]

extern crate greenroom_actor as greenroom;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{env, fs};

use futures::future::join_all;
use greenroom::System;
use greenroom::remote::Node;
use greenroom::testkit::MemoryNetwork;
use greenroom_durable::store::{
    EntityStore, EntityStoreState, Owner, ReplicatedEntityStore, Scan, ShardWrite,
};
use greenroom_protocols::journal::{FileStorage, JournalStore};
use greenroom_protocols::replicated_log::{MemberKind, ReplicatedLog, ReplicatedLogExt};
use tokio::time::{Instant, sleep, timeout};

/// The number of events of each entity.
const ROUNDS: u64 = 8;

const OWNER: Owner = Owner { epoch: 1, token: 0 };

const TIMEOUT: Duration = Duration::from_secs(300);

fn setting(name: &str, default: u64) -> u64 {
    env::var(name).map_or(default, |value| value.parse().expect("a number"))
}

/// Returns the memory figure `name` of this process in MiB.
fn memory(name: &str) -> u64 {
    let status = fs::read_to_string("/proc/self/status").expect("the status is readable");
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    let kilobytes = line.and_then(|line| line.split_whitespace().nth(1)?.parse::<u64>().ok());
    kilobytes.expect("the status contains the figure") >> 10
}

/// Starts the voter `ann` or the learner `bea`, and waits until it has caught up.
async fn start(
    network: &MemoryNetwork,
    directory: &Path,
    name: &str,
) -> (System, ReplicatedEntityStore) {
    let system = System::new(name);
    let node = Node::builder(name, name).with_network(network);
    let node = node.start(&system).await.expect("the node starts");

    let storage = async {
        // The storage of a previous run closes on a thread of its own.
        loop {
            match FileStorage::open(directory.join(name)) {
                Ok(storage) => break storage,
                Err(_) => sleep(Duration::from_millis(10)).await,
            }
        }
    };

    let storage = timeout(TIMEOUT, storage).await.expect("the storage opens");
    let store = JournalStore::open(&system, "journals", storage).await;
    let journal = store.expect("the store opens").journal("events");

    let mut log = ReplicatedLog::<EntityStoreState>::builder(&node, "events").initial_member(
        "ann".parse().expect("valid name"),
        MemberKind::Voter,
        "ann",
    );

    if name != "ann" {
        log = log.initial_member(name.parse().expect("valid name"), MemberKind::Learner, "");
    }

    let log = log.start(&system, journal).await.expect("the log starts");
    let caught_up = async {
        while log.read(|_| ()).await.is_err() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TIMEOUT, caught_up).await.expect("it catches up");

    (system, ReplicatedEntityStore::new(&log))
}

/// The events of all entities. Each shard has one writer.
#[derive(Clone, Copy)]
struct Events {
    entities: u64,
    size: u64,
    shards: u32,
}

impl Events {
    /// Like UUIDs, the keys of the entities are in no order.
    fn key(entity: u64, round: u64) -> Vec<u8> {
        let parts = [entity.wrapping_mul(0x9e37_79b9_7f4a_7c15), round];
        parts.map(u64::to_be_bytes).concat()
    }

    fn record(self, entity: u64, round: u64) -> (Vec<u8>, Vec<u8>) {
        let word = (entity * ROUNDS + round).to_be_bytes();
        (
            Self::key(entity, round),
            word.repeat(self.size as usize / 8),
        )
    }

    /// Adds one event to each entity of `shard`.
    async fn write(self, store: &ReplicatedEntityStore, shard: u32, round: u64) {
        let claimed = store
            .claim("accounts", self.shards, &[(shard, OWNER)])
            .await;
        let last = claimed.expect("the store is available")[0].expect("the shard is free");
        let entities = (u64::from(shard)..self.entities).step_by(self.shards as usize);

        for (sequence, entity) in (last + 1..).zip(entities) {
            let (key, event) = self.record(entity, round);
            let writes = [Arc::new(ShardWrite {
                entity_type: "accounts".into(),
                shard,
                owner: OWNER,
                sequence,
                changes: BTreeMap::from([(key, Some(event))]),
                ..ShardWrite::default()
            })];

            let written = store.write(&writes).await;
            assert_eq!(written.expect("the store is available"), [Ok(())]);
        }
    }

    async fn verify(self, store: &ReplicatedEntityStore) {
        for entity in (0..self.entities).step_by(1 + self.entities as usize / 1_000) {
            for round in 0..ROUNDS {
                let scans = [Scan {
                    shard: (entity % u64::from(self.shards)) as u32,
                    keys: Self::key(entity, round)..Self::key(entity, ROUNDS),
                    limit: 1,
                    sequence: Some(1),
                    skip: None,
                }];

                let pages = store.read("accounts", &scans).await;
                let records = pages.expect("the store is available").remove(0).records;
                assert!(records == [self.record(entity, round)], "entity {entity}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn replicas_use_less_memory_than_their_events_slow() {
    let entities = setting("GREENROOM_SOAK_EVENTS", 4_096) / ROUNDS;
    let size = setting("GREENROOM_SOAK_EVENT_SIZE", 64 << 10);
    let shards = ((1 << 20) / size).clamp(1, 256) as u32;
    let events = Events {
        entities,
        size,
        shards,
    };

    let started = Instant::now();
    let report = |stage: &str| {
        let now = memory("VmRSS");
        let peak = memory("VmHWM");
        let time = started.elapsed();
        println!("{stage}: RSS {now} MiB, peak {peak} MiB, after {time:.1?}");
    };

    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let (system, store) = start(&MemoryNetwork::default(), directory.path(), "ann").await;
    for round in 0..ROUNDS {
        join_all((0..shards).map(|shard| events.write(&store, shard, round))).await;
        report(&format!("{} events", entities * (round + 1)));
    }

    drop(store);
    system.shutdown().await.unwrap();

    let network = MemoryNetwork::default();
    let (_system, leader) = start(&network, directory.path(), "ann").await;
    events.verify(&leader).await;
    report("restarted");

    let (_system, follower) = start(&network, directory.path(), "bea").await;
    events.verify(&follower).await;
    report("second replica");

    // Events in memory would take twice `stored`. The margin is for what the allocator retains.
    let peak = memory("VmHWM");
    let stored = (entities * ROUNDS * size) >> 20;
    assert!(
        peak < stored * 3 / 2,
        "two replicas of {stored} MiB took {peak} MiB"
    );
}
