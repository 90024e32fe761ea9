//! What remains in the store of entities that have been deleted.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use greenroom::{System, testkit};
use greenroom_durable::saga::{SagaConfig, SagaDefinition, Sagas, SagasExt, StepContext};
use greenroom_durable::{DurableConfig, EntityContext, FeedItem, Projection, entity};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::{Sum, SumCalls as _, start_sharded_runtime};
use crate::test_store::MemoryStore;

const MINUTE: Duration = Duration::from_secs(60);
const CARTS_PER_ROUND: usize = 20;

struct Cart;

#[entity(name = "carts", state = (), event = u64)]
impl Cart {
    fn apply((): &mut (), _: &u64) {}

    #[message]
    fn put(&self, amount: u64, ctx: &mut EntityContext<Self>) {
        ctx.persist(amount);
        ctx.send::<Sum>("all").add(amount);
    }

    #[message]
    fn close(&self, ctx: &mut EntityContext<Self>) {
        ctx.delete();
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn only_one_small_record_remains_of_a_deleted_entity() {
    testkit::run(1, async |system| {
        let store = Arc::new(MemoryStore::default());
        let runtime = start_sharded_runtime(&system, store.clone(), 2).await;
        let config = DurableConfig::default()
            .event_retention(MINUTE)
            .request_retention(MINUTE)
            .snapshot_interval(10);
        let sums = runtime.start(config.clone(), |_| Sum).await.unwrap();
        let carts = runtime.start(config, |_| Cart).await.unwrap();
        let projection = Projection::to_entities("items", |_: FeedItem<Cart>, outbox| {
            outbox.send::<Sum>("items").add(1);
            Ok(())
        });

        runtime.project(projection).unwrap();
        let config = SagaConfig::default().retention(MINUTE);
        let key = |step: &StepContext<()>| step.id().to_owned();
        let order = SagaDefinition::builder("order")
            .config(config)
            .compensatable_on(
                "put",
                [],
                &carts,
                key,
                |cart, _| cart.put(1),
                |cart, _| cart.put(0),
            )
            .sleep("wait", ["put"], MINUTE * 3 / 2)
            .retriable_on("close", ["wait"], &carts, key, |cart, _| cart.close());
        let orders = Sagas::open(&runtime, "orders", order.build().unwrap())
            .await
            .unwrap();

        let mut rounds = Vec::new();
        for round in 0..2 {
            for number in 0..CARTS_PER_ROUND {
                let key = format!("cart-{round}-{number:02}");
                // A request that starts no work leaves no trace.
                carts.get(&key).close().request_id("first").await.unwrap();
                carts.get(&key).put(1).await.unwrap();
                carts.get(&key).put(1).await.unwrap();
                orders.start(&key, ()).await.unwrap();
            }

            sleep(4 * MINUTE).await;
            rounds.push(store.records());
        }

        assert_eq!(sums.get("all").add(0).await, Ok(6 * CARTS_PER_ROUND as u64));
        assert_eq!(
            sums.get("items").add(0).await,
            Ok(8 * CARTS_PER_ROUND as u64)
        );

        let is_new = |key: &Vec<u8>| !rounds[0].contains_key(key);
        let added = rounds[1].iter().filter(|(key, _)| is_new(key));

        // Each saga leaves the trace of its ID, and the expiry of that.
        let is_of_saga = |key: &[u8]| key.windows(6).any(|bytes| bytes == b"orders");
        let (traces, added): (Vec<_>, Vec<_>) = added.partition(|(key, _)| is_of_saga(key));
        assert_eq!(traces.len(), 2 * CARTS_PER_ROUND);

        let added = added.into_iter();
        let sizes: Vec<_> = added.map(|(key, value)| key.len() + value.len()).collect();
        let max_size = "carts".len() + "cart-1-00".len() + 20;
        assert_eq!(sizes.len(), CARTS_PER_ROUND);
        assert!(sizes.iter().all(|size| *size <= max_size), "{sizes:?}");
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn trace_of_a_request_is_small_and_expires_after_400_days() {
    testkit::run(1, async |_| {
        let skipped = Arc::new(Mutex::new(Duration::ZERO));
        let started = Instant::now();
        let offset = Arc::clone(&skipped);
        let clock = move || UNIX_EPOCH + started.elapsed() + *offset.lock();
        let system = System::builder("node")
            .seed([1; 32])
            .wall_clock(clock)
            .build();

        let store = Arc::new(MemoryStore::default());
        let runtime = start_sharded_runtime(&system, store.clone(), 1).await;
        let config = DurableConfig::default();
        runtime.start(config.clone(), |_| Sum).await.unwrap();
        let cart = runtime.start(config, |_| Cart).await.unwrap().get("ann");
        cart.put(1).request_id("x".repeat(200)).await.unwrap();
        cart.close().request_id("without work").await.unwrap();
        sleep(MINUTE).await;

        // The record of the deleted key stays.
        for (days, count) in [(2, 2), (400, 2), (402, 1)] {
            *skipped.lock() = days * 24 * 60 * MINUTE;
            sleep(3 * MINUTE).await;

            let is_of_cart = |key: &[u8]| key.windows(5).any(|bytes| bytes == b"\x04ann\xff");
            let mut records = store.records();
            records.retain(|key, _| is_of_cart(key));
            assert_eq!(records.len(), count, "after {days} days: {records:?}");
            assert!(
                records
                    .iter()
                    .all(|(key, value)| key.len() + value.len() < 40)
            );
        }
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn record_of_a_sender_is_removed_again_while_its_recipient_stays_in_memory() {
    testkit::run(1, async |system| {
        let store = Arc::new(MemoryStore::default());
        let runtime = start_sharded_runtime(&system, store.clone(), 1).await;
        let config = DurableConfig::default()
            .request_retention(MINUTE)
            .passivate_after(60 * MINUTE);
        runtime.start(config.clone(), |_| Sum).await.unwrap();
        let carts = runtime.start(config, |_| Cart).await.unwrap();

        let records_of_sender = || {
            let has = |key: &[u8], part: &[u8]| key.windows(part.len()).any(|bytes| bytes == part);
            let keys = store.records().into_keys();
            keys.filter(|key| has(key, b"all") && has(key, b"sender"))
                .count()
        };
        for _ in 0..2 {
            carts.get("sender").put(1).await.unwrap();
            sleep(MINUTE / 2).await;
            assert_eq!(records_of_sender(), 1);

            sleep(3 * MINUTE).await;
            assert_eq!(records_of_sender(), 0);
        }
    });
}
