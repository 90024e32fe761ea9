//! Checks that replicas keep their events out of memory. It measures the whole process, so it has
//! a binary of its own.
//!
//! `GREENROOM_SOAK_EVENTS` and `GREENROOM_SOAK_EVENT_SIZE` set the number of events and their size
//! in bytes. With `--nocapture`, it prints the memory in use as the store grows.

#![cfg(target_os = "linux")]
#![allow(clippy::print_stdout, reason = "the figures are for the reader")]

use std::path::Path;
use std::time::Duration;
use std::{env, fs};

use futures::{StreamExt, stream};
use greenroom::System;
use greenroom::remote::Node;
use greenroom::testkit::MemoryNetwork;
use greenroom_protocols::event_sourcing::{
    AppendRequest, EncodedRecord, EventStore, EventStoreState, OutboxBatch, ReplicatedEventStore,
};
use greenroom_protocols::journal::{FileStorage, JournalStore};
use greenroom_protocols::replicated_log::{MemberKind, ReplicatedLog};
use greenroom_protocols::{Epoch, Fenced};
use tokio::time::{Instant, sleep, timeout};

/// The number of events of each entity.
const ROUNDS: u64 = 8;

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
) -> (System, ReplicatedEventStore) {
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
    let mut log = ReplicatedLog::<EventStoreState>::builder(&node, "events")
        .initial_member("ann".parse().expect("valid name"), MemberKind::Voter, "ann")
        .scratch_directory(directory);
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
    (system, ReplicatedEventStore::new(&log, "accounts"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn replicas_use_less_memory_than_their_events() {
    let entities = setting("GREENROOM_SOAK_EVENTS", 4_096) / ROUNDS;
    let size = setting("GREENROOM_SOAK_EVENT_SIZE", 64 << 10);
    // Like UUIDs, the keys are in no order.
    let key = |entity: u64| format!("{:016x}", entity.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let event = |entity: u64, round: u64| {
        EncodedRecord(
            (entity * ROUNDS + round)
                .to_be_bytes()
                .repeat(size as usize / 8),
        )
    };
    let started = Instant::now();
    let report = |stage: &str| {
        let (now, peak, time) = (memory("VmRSS"), memory("VmHWM"), started.elapsed());
        println!("{stage}: RSS {now} MiB, peak {peak} MiB, after {time:.1?}");
    };
    let verify = async |store: &ReplicatedEventStore| {
        for entity in (0..entities).step_by(1 + entities as usize / 1_000) {
            let stream = store.load(&key(entity), Epoch::new(0, 1)).await.unwrap();
            let expected = (0..ROUNDS).map(|round| event(entity, round));
            assert!(stream.events.into_iter().eq(expected), "entity {entity}");
        }
    };
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let (system, store) = start(&MemoryNetwork::default(), directory.path(), "ann").await;
    for round in 0..ROUNDS {
        let append = async |entity| {
            let request = AppendRequest {
                expected_seq: round,
                events: vec![event(entity, round)],
                snapshot: None,
                outbox: OutboxBatch::default(),
            };
            let request = Fenced::new(Epoch::new(0, 1), request);
            store.append(&key(entity), request).await.unwrap();
        };
        let clients = ((1 << 20) / size).clamp(1, 256) as usize;
        stream::iter(0..entities)
            .for_each_concurrent(clients, append)
            .await;
        report(&format!("{} events", entities * (round + 1)));
    }
    drop(store);
    system.shutdown().await.unwrap();

    let network = MemoryNetwork::default();
    let (_system, leader) = start(&network, directory.path(), "ann").await;
    verify(&leader).await;
    report("restarted");
    let (_system, follower) = start(&network, directory.path(), "bea").await;
    verify(&follower).await;
    report("second replica");
    // Events in memory would take twice `stored`. The margin is for what the allocator retains.
    let (peak, stored) = (memory("VmHWM"), (entities * ROUNDS * size) >> 20);
    assert!(
        peak < stored * 3 / 2,
        "two replicas of {stored} MiB took {peak} MiB"
    );
}
