//! Entities on an `EntityStore` that is implemented outside the crate.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::testkit;
use greenroom_durable::store::{EntityStore, Owner, ShardWrite, run_conformance_suite};
use greenroom_durable::{
    DurableConfig, EntityContext, EntityRuntime, FeedItem, Projection, entity,
};
use greenroom_protocols::journal::MemoryDisk;
use greenroom_protocols::sharding::{Sharding, ShardingConfig};
use greenroom_support::logs::{Filter, Logs};
use greenroom_support::wait::eventually;
use tokio::time::sleep;
use tracing::Level;

use super::{Sum, SumCalls as _, start_log_on, start_runtime, start_sharded_runtime};
use crate::replicas::start_sole_node;
use crate::test_store::MemoryStore;

#[test]
fn custom_store_passes_conformance_suite() {
    testkit::run(1, async |_| {
        run_conformance_suite(&MemoryStore::default()).await;
    });
}

/// Stores five events of the entity `ann`, and waits until it is passivated.
async fn five_events(system: &System, store: Arc<MemoryStore>) -> EntityRuntime {
    let runtime = start_runtime(system, store).await;
    let config = DurableConfig::default().passivate_after(Duration::from_secs(1));
    let sums = runtime.start(config, |_| Sum).await;
    let sum = sums.expect("the name is free").get("ann");
    for _ in 0..5 {
        sum.add(1).await.expect("the event is stored");
        // Each gets its own row of the feed.
        sleep(Duration::from_secs(40)).await;
    }

    runtime
}

/// Removes the third event of `ann`, or else its row of the feed. Both keys end with its number.
fn lose_third(store: &MemoryStore, is_event: bool) {
    let mut types = store.types.lock();
    let shard = types
        .get_mut("sums")
        .and_then(|stored| stored.shards.get_mut(&0));
    let records = &mut shard.expect("the shard is written").records;
    records.retain(|key, _| {
        !key.ends_with(&3_u64.to_be_bytes()) || key[1..].starts_with(b"ann") != is_event
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn missing_event_is_reported_with_its_number() {
    testkit::run(1, async |system| {
        let store = Arc::new(MemoryStore::default());
        let sums = five_events(&system, store.clone()).await.entities::<Sum>();
        lose_third(&store, true);
        let error = sums.get("ann").add(1).await.unwrap_err().to_string();
        assert!(error.contains("sums/ann: event 3 is missing"), "{error}");
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn projection_does_not_skip_a_missing_record() {
    for (is_event, reason) in [
        (true, "event 3 of sums/ann is missing"),
        (false, "item 2 of the feed is missing"),
    ] {
        testkit::run(1, async |system| {
            let store = Arc::new(MemoryStore::default());
            let runtime = five_events(&system, store.clone()).await;
            lose_third(&store, is_event);

            let audit = Projection::at_least_once("audit", |_: FeedItem<Sum>| ready(Ok(())));
            let audit = runtime.project(audit).unwrap();
            sleep(Duration::from_secs(1)).await;

            let status = audit.status().await.unwrap().unwrap();
            assert_eq!((status.handled, status.remaining), (2, 3));

            let error = status.error.unwrap();
            assert!(error.contains(reason), "{error}");
        });
    }
}

#[test]
fn later_owner_in_the_store_is_an_error_only_while_the_node_has_a_lease() {
    let lines = Logs::capture(Filter::Level(Level::ERROR));
    let error = ["cannot open a shard", "another owner"];

    testkit::run(1, async |system| {
        let store = Arc::new(MemoryStore::default());
        let later = Owner {
            epoch: 99,
            token: 0,
        };
        store.claim("sums", 1, &[(0, later)]).await.unwrap();

        // The log has a system of its own, so that the node can lose it.
        let coordinators = System::new("coordinators");
        let node = start_sole_node(&system, "shards").await;
        let log = start_log_on(&coordinators, &node, &MemoryDisk::default()).await;
        let config = ShardingConfig::default().shard_count(1);
        let sharding = Sharding::builder(&node, "region").config(config);
        let sharding = sharding.coordinator_log(&log).start(&system).await.unwrap();

        let runtime = EntityRuntime::new(&system, &sharding, store);
        let sums = runtime.start(DurableConfig::default(), |_| Sum).await;
        sums.unwrap().get("ann").add(1).await.unwrap_err();
        assert!(lines.count(&error) > 0, "the coordinator is wrong");

        coordinators.shutdown().await.unwrap();
        eventually("the lease has expired", async || !sharding.has_lease()).await;
        lines.clear();
        sleep(Duration::from_secs(60)).await;
        lines.assert_count(&error, 0);
    });
}

#[test]
fn empty_shards_stay_empty_if_another_one_has_a_newer_format() {
    testkit::run(1, async |system| {
        let store = Arc::new(MemoryStore::default());
        store
            .claim("sums", 8, &[(5, Owner::default())])
            .await
            .unwrap();

        let write = ShardWrite {
            entity_type: "sums".into(),
            shard: 5,
            sequence: 1,
            changes: BTreeMap::from([(vec![0], Some(vec![99, 0, 0, 1]))]),
            ..ShardWrite::default()
        };
        store.write(&[Arc::new(write)]).await.unwrap();

        let before = store.records();

        let runtime = start_sharded_runtime(&system, store.clone(), 8).await;
        let sums = runtime
            .start(DurableConfig::default(), |_| Sum)
            .await
            .unwrap();

        for key in ["ann", "bob", "cy"] {
            let error = sums.get(key).add(1).await.unwrap_err().to_string();
            assert!(
                error.contains("format that this release cannot read"),
                "{error}"
            );
        }

        assert_eq!(store.records(), before);
    });
}

#[test]
fn shard_in_another_format_is_refused_and_keeps_its_records() {
    // A first record that is not the head, and a head with an unknown format.
    for (key, value) in [
        (vec![3, b'a', 0xff, 1], vec![1, 0, 0]),
        (vec![0], vec![99, 0, 0]),
    ] {
        testkit::run(1, async |system| {
            let store = Arc::new(MemoryStore::default());
            let claims = [(0, Owner::default())];
            assert_eq!(store.claim("sums", 1, &claims).await.unwrap(), [Ok(0)]);

            let writes = [Arc::new(ShardWrite {
                entity_type: "sums".into(),
                sequence: 1,
                changes: BTreeMap::from([(key.clone(), Some(value.clone()))]),
                ..ShardWrite::default()
            })];
            assert_eq!(store.write(&writes).await.unwrap(), [Ok(())]);

            let runtime = start_runtime(&system, store.clone()).await;
            let sums = runtime.start(DurableConfig::default(), |_| Sum).await;
            let audit = Projection::at_least_once("audit", |_: FeedItem<Sum>| ready(Ok(())));
            runtime.project(audit).unwrap();

            let error = sums
                .unwrap()
                .get("ann")
                .add(1)
                .await
                .unwrap_err()
                .to_string();
            assert!(
                error.contains("format that this release cannot read"),
                "{error}"
            );

            let types = store.types.lock();
            let shard = &types["sums"].shards[&0];
            assert_eq!(shard.sequence, 1);
            assert_eq!(
                shard.records,
                BTreeMap::from([(key.clone(), value.clone())])
            );
        });
    }
}

struct Sender;

#[entity(name = "senders", state = u64)]
impl Sender {
    #[message]
    fn forward(&self, amount: u64, ctx: &mut EntityContext<Self>) {
        ctx.send::<Sum>("ann").add(amount);
    }
}

#[test]
fn new_messages_arrive_if_the_sender_is_restored_or_its_clock_is_behind() {
    let store = Arc::new(MemoryStore::default());
    // The clock of each run starts at the same time.
    let run = |minutes: u64, amount| {
        testkit::run(amount, async |system| {
            sleep(Duration::from_mins(minutes)).await;
            let runtime = start_runtime(&system, store.clone()).await;
            let sums = runtime.start(DurableConfig::default(), |_| Sum).await;
            let senders = runtime.start(DurableConfig::default(), |_| Sender).await;
            senders.unwrap().get("bea").forward(amount).await.unwrap();
            sleep(Duration::from_secs(10)).await;

            sums.unwrap().get("ann").add(0).await.unwrap()
        })
    };
    assert_eq!(run(1, 1), 1);

    let backup = store.types.lock()["senders"].clone();
    assert_eq!(run(0, 2), 3);

    store.types.lock().insert("senders".to_owned(), backup);
    assert_eq!(run(2, 4), 7);
}

#[test]
fn replies_are_deleted_once_a_later_call_says_that_they_have_arrived() {
    testkit::run(1, async |system| {
        let store = Arc::new(MemoryStore::default());
        let runtime = start_runtime(&system, store.clone()).await;
        let sums = runtime.start(DurableConfig::default(), |_| Sum).await;
        let sum = sums.unwrap().get("ann");

        // The first call may be resent while the shard opens.
        sum.add(1).await.unwrap();
        sleep(Duration::from_secs(10)).await;

        // The totals that no snapshot has are found only in their replies.
        let mut replies = Vec::new();
        for _ in 0..300 {
            let total = sum.add(1_000).await.unwrap();
            replies.extend(
                (total % 100_000 != 99_001).then(|| greenroom::codec::encode(1, &total).unwrap()),
            );
        }

        let stored = || {
            let values = Vec::from_iter(store.records().into_values()).concat();
            let is_stored =
                |reply: &&Vec<u8>| values.windows(reply.len()).any(|window| window == *reply);
            replies.iter().filter(is_stored).count()
        };

        // Only those since the last checkpoint are left, although none has timed out.
        assert!((1..100).contains(&stored()), "{}", stored());
        sleep(Duration::from_secs(32)).await;
        assert_eq!(stored(), 0);
    });
}
