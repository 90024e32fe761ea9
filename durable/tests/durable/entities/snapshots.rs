//! When an entity whose state grows gets its snapshots.

use std::sync::Arc;
use std::time::Duration;

use greenroom::{System, testkit};
use greenroom_durable::{DurableConfig, DurableEntities, EntityContext, entity};
use tokio::time::sleep;

use super::start_sharded_runtime;
use crate::test_store::MemoryStore;

const MINUTE: Duration = Duration::from_secs(60);

/// The events of one command.
const BATCH: usize = 50;

struct List;

#[entity(name = "lists", state = Vec<String>, event = String)]
impl List {
    fn apply(items: &mut Vec<String>, item: &String) {
        items.push(item.clone());
    }

    #[message]
    fn append(&self, count: usize, ctx: &mut EntityContext<Self>) -> usize {
        for _ in 0..count {
            ctx.persist("x".repeat(200));
        }
        ctx.state().len()
    }
}

async fn start(
    system: &System,
    config: DurableConfig,
) -> (DurableEntities<List>, Arc<MemoryStore>) {
    let store = Arc::new(MemoryStore::default());
    let runtime = start_sharded_runtime(system, store.clone(), 1).await;
    let lists = runtime.start(config, |_| List).await;
    (lists.expect("the type starts"), store)
}

/// Returns the bytes that are written for each of `events` events.
fn written_per_event(config: DurableConfig, events: usize, pause: Duration) -> usize {
    testkit::run(1, async move |system| {
        let (lists, store) = start(&system, config).await;
        for batch in 1..=events / BATCH {
            assert_eq!(lists.get("wishes").append(BATCH).await, Ok(batch * BATCH));
            sleep(pause).await;
        }
        store.written_bytes() / events
    })
}

#[test]
fn writes_grow_like_the_events_unless_an_interval_is_set() {
    // With the pause, the entity is loaded for each command.
    let reloaded = DurableConfig::default().passivate_after(Duration::from_secs(1));
    let retained = DurableConfig::default().event_retention(MINUTE);
    for (config, pause) in [
        (reloaded, Duration::from_secs(2)),
        (retained, Duration::ZERO),
    ] {
        let written = written_per_event(config, 2_500, pause);
        assert!(written < 4 * 200, "{written} bytes for an event of 200");
    }

    let explicit = DurableConfig::default().snapshot_interval(100);
    assert!(written_per_event(explicit, 2_500, Duration::ZERO) > 12 * 200);
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn entity_that_is_often_loaded_takes_one_deferred_snapshot_per_hour() {
    // Each command loads the entity, and they take two and a half hours.
    let config = DurableConfig::default().event_retention(1_000 * MINUTE);
    let written = written_per_event(config, 2_500, 3 * MINUTE);
    assert!(written < 6 * 200, "{written} bytes for an event of 200");
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn deferred_snapshot_delays_a_retention_by_at_most_an_hour() {
    testkit::run(1, async |system| {
        let (lists, _store) =
            start(&system, DurableConfig::default().event_retention(MINUTE)).await;
        let oldest = async || {
            let events = lists.history("wishes", 0, 1).await.unwrap();
            events[0].number
        };

        // The second round needs a second entry in the queue.
        lists.get("wishes").append(1_010).await.unwrap();
        for (last_included, len) in [(1_010, 1_110), (1_110, 1_210)] {
            assert_eq!(lists.get("wishes").append(100).await, Ok(len));
            sleep(5 * MINUTE).await;
            assert_eq!(oldest().await, last_included + 1);

            sleep(57 * MINUTE).await;
            assert_eq!(lists.history("wishes", 0, 1).await.unwrap().len(), 0);
            assert_eq!(lists.get("wishes").append(0).await, Ok(len));
        }
    });
}
